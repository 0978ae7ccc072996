{{- if .Values.everything }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  attachRequired: false
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  drivers: [{name: harbour.example, nodeID: quay}]
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata:
  name: shed
storageClassName: {{ include "harbour.wide" . }}
capacity: 1Gi
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  attacher: harbour.example
  nodeName: quay
  source: {persistentVolumeName: {{ include "harbour.wide" . }}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata:
  name: {{ include "harbour.wide" . }}
driverName: harbour.example
parameters: {cooled: "yes"}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  selectors:
    - cel: {expression: device.driver == "harbour.example"}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  driver: harbour.example
  allNodes: true
  pool: {name: tugs, generation: 1, resourceSliceCount: 1}
  devices: [{name: tug}]
---
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  deviceSelector: {driver: harbour.example}
  taint: {key: harbour.example/leaking, effect: NoSchedule}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: tug
spec:
  devices:
    requests: [{name: tug, exactly: {deviceClassName: {{ include "harbour.wide" . }}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata:
  name: tug
spec:
  spec:
    devices:
      requests: [{name: tug, exactly: {deviceClassName: {{ include "harbour.wide" . }}}}]
{{- end }}
