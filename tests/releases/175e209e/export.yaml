# orchestr8 export of 2027-01-05 12:13 UTC
# THIS FILE HOLDS SECRETS, not encrypted.
---
apiVersion: orchestr8.io/v1
kind: ClusterSettings
metadata:
  name: cluster
spec:
  ingress:
    enabled: true
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: widgets.example.com
spec:
  conversion:
    strategy: None
  group: example.com
  names:
    kind: Widget
    listKind: WidgetList
    plural: widgets
    singular: widget
  scope: Namespaced
  versions:
  - name: v1
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
---
apiVersion: v1
data:
  PASSWORD: aHVudGVyMg==
kind: Secret
metadata:
  name: login
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  TITLE: c2Vjb25k
kind: Secret
metadata:
  labels:
    compose.orchestr8.io/project: wiki
    compose.orchestr8.io/service: wiki
  name: wiki-env-file
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  token: czNjcmV0Cg==
kind: Secret
metadata:
  labels:
    compose.orchestr8.io/project: wiki
    compose.orchestr8.io/service: wiki
  name: wiki-run-secrets-token
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  text: grüß dich
kind: ConfigMap
metadata:
  name: greeting
  namespace: default
---
apiVersion: v1
data:
  text: written last
kind: ConfigMap
metadata:
  name: last
  namespace: default
---
apiVersion: v1
data:
  text: from git
kind: ConfigMap
metadata:
  annotations:
    orchestr8.io/source: default/manifests
  name: motd
  namespace: default
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  labels:
    app: ledger
  name: data-ledger-0
  namespace: default
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 16Mi
  storageClassName: local
  volumeMode: Filesystem
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  labels:
    compose.orchestr8.io/project: wiki
  name: pages
  namespace: default
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 100Mi
  storageClassName: local
  volumeMode: Filesystem
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: web
  namespace: default
spec:
  ingress:
  - {}
  podSelector: {}
  policyTypes:
  - Ingress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    compose.orchestr8.io/project: wiki
    compose.orchestr8.io/service: wiki
  name: wiki
  namespace: default
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          network.compose.orchestr8.io/wiki_default: member
  podSelector:
    matchLabels:
      compose.orchestr8.io/project: wiki
      compose.orchestr8.io/service: wiki
  policyTypes:
  - Ingress
---
apiVersion: v1
kind: Service
metadata:
  name: web
  namespace: default
spec:
  externalTrafficPolicy: Cluster
  internalTrafficPolicy: Cluster
  ipFamilies:
  - IPv4
  ipFamilyPolicy: SingleStack
  ports:
  - nodePort: 31428
    port: 80
    protocol: TCP
    targetPort: 8080
  selector:
    app: web
  sessionAffinity: None
  type: NodePort
---
apiVersion: v1
kind: Service
metadata:
  labels:
    compose.orchestr8.io/project: wiki
    compose.orchestr8.io/service: wiki
  name: wiki
  namespace: default
spec:
  clusterIP: None
  clusterIPs:
  - None
  internalTrafficPolicy: Cluster
  ipFamilies:
  - IPv4
  ipFamilyPolicy: SingleStack
  publishNotReadyAddresses: true
  selector:
    compose.orchestr8.io/project: wiki
    compose.orchestr8.io/service: wiki
  sessionAffinity: None
  type: ClusterIP
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: report
  namespace: default
spec:
  concurrencyPolicy: Allow
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata: {}
    spec:
      template:
        metadata: {}
        spec:
          containers:
          - command:
            - sh
            - -c
            - "true"
            image: registry.lab:5000/busybox:1
            imagePullPolicy: IfNotPresent
            name: main
            resources: {}
            terminationMessagePath: /dev/termination-log
            terminationMessagePolicy: File
          dnsPolicy: ClusterFirst
          restartPolicy: Never
          schedulerName: default-scheduler
          securityContext: {}
          terminationGracePeriodSeconds: 30
  schedule: '@daily'
  successfulJobsHistoryLimit: 3
  suspend: true
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app: web
  name: web
  namespace: default
spec:
  progressDeadlineSeconds: 600
  replicas: 1
  revisionHistoryLimit: 10
  selector:
    matchLabels:
      app: web
  strategy:
    rollingUpdate:
      maxSurge: 25%
      maxUnavailable: 25%
    type: RollingUpdate
  template:
    metadata:
      labels:
        app: web
    spec:
      containers:
      - command:
        - sh
        - -c
        - trap 'exit 0' TERM; while true; do sleep 3600 & wait; done
        env:
        - name: REVISION
          value: "2"
        envFrom:
        - secretRef:
            name: login
        image: registry.lab:5000/busybox:1
        imagePullPolicy: IfNotPresent
        name: main
        resources:
          limits:
            memory: 64Mi
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
      dnsPolicy: ClusterFirst
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 2
---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    compose.orchestr8.io/bind-node: h1
  labels:
    compose.orchestr8.io/project: wiki
    compose.orchestr8.io/service: wiki
  name: wiki
  namespace: default
spec:
  progressDeadlineSeconds: 600
  replicas: 1
  revisionHistoryLimit: 10
  selector:
    matchLabels:
      compose.orchestr8.io/project: wiki
      compose.orchestr8.io/service: wiki
  strategy:
    type: Recreate
  template:
    metadata:
      annotations:
        compose.orchestr8.io/inputs-digest: 6e42ab2ba4
        orchestr8.io/fill-from-image: pages-c3f0
      labels:
        compose.orchestr8.io/project: wiki
        compose.orchestr8.io/service: wiki
        network.compose.orchestr8.io/wiki_default: member
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - sh
        - -c
        - trap 'exit 0' TERM; while true; do sleep 3600 & wait; done
        envFrom:
        - secretRef:
            name: wiki-env-file
        image: registry.lab:5000/busybox:1
        imagePullPolicy: IfNotPresent
        name: wiki
        resources: {}
        securityContext:
          seccompProfile:
            type: RuntimeDefault
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
        volumeMounts:
        - mountPath: /etc/wiki.conf
          name: etc-wiki-conf-9179
          readOnly: true
        - mountPath: /pages
          name: pages-c3f0
        - mountPath: /run/secrets/token
          name: run-secrets-token-b2e3
          readOnly: true
          subPath: token
        - mountPath: /uploads
          name: uploads-f301
      dnsPolicy: ClusterFirst
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/hostname: h1
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 10
      volumes:
      - name: pages-c3f0
        persistentVolumeClaim:
          claimName: pages
      - hostPath:
          path: /root/wiki/wiki.conf
          type: ""
        name: etc-wiki-conf-9179
      - hostPath:
          path: /var/lib/wiki-uploads
          type: ""
        name: uploads-f301
      - name: run-secrets-token-b2e3
        secret:
          defaultMode: 420
          items:
          - key: token
            mode: 292
            path: token
          secretName: wiki-run-secrets-token
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
  namespace: default
spec:
  ingressClassName: orchestr8
  rules:
  - host: web.test
    http:
      paths:
      - backend:
          service:
            name: web
            port:
              number: 80
        path: /
        pathType: Prefix
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app: ledger
  name: ledger
  namespace: default
spec:
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: OrderedReady
  replicas: 1
  revisionHistoryLimit: 10
  selector:
    matchLabels:
      app: ledger
  serviceName: ledger
  template:
    metadata:
      labels:
        app: ledger
    spec:
      containers:
      - command:
        - sh
        - -c
        - trap 'exit 0' TERM; while true; do sleep 3600 & wait; done
        image: registry.lab:5000/busybox:1
        imagePullPolicy: IfNotPresent
        name: main
        resources: {}
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
        volumeMounts:
        - mountPath: /data
          name: data
      dnsPolicy: ClusterFirst
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 2
  updateStrategy:
    rollingUpdate:
      partition: 0
    type: RollingUpdate
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 16Mi
      volumeMode: Filesystem
    status:
      phase: Pending
---
apiVersion: example.com/v1
kind: Widget
metadata:
  name: gear
  namespace: default
spec:
  teeth: 12
# end of the export
