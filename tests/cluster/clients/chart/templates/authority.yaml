{{- if .Values.everything }}
apiVersion: certificates.k8s.io/v1
kind: ClusterTrustBundle
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  trustBundle: {{ (genCA "harbour" 1).Cert | quote }}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  type: Limited
  limited:
    limitResponse: {type: Reject}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  priorityLevelConfiguration: {name: {{ include "harbour.wide" . }}}
  rules:
    - subjects: [{kind: User, user: {name: pilot}}]
      nonResourceRules: [{verbs: [get], nonResourceURLs: [/version]}]
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  cidrs: [192.0.2.0/24]
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata:
  name: 192.0.2.7
spec:
  parentRef: {group: harbour.example, resource: berths, namespace: {{ .Release.Namespace }}, name: north}
---
apiVersion: storagemigration.k8s.io/v1
kind: StorageVersionMigration
metadata:
  name: {{ include "harbour.wide" . }}
spec:
  resource: {group: harbour.example, resource: berths}
{{- end }}
