# orchestr8 export of 2027-01-05 12:30 UTC
# THIS FILE CONTAINS UNENCRYPTED SECRETS.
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
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: ext4
parameters:
  fsType: ext4
provisioner: orchestr8.io/disk
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
data:
  DATABASE_PASSWORD: Nzg0OTIzNmIzYTMyOGM1ZTk0MTk5ZmFhZTFjMDUwMzlkNmM1ZTY0OGM3YThkNTYz
  DATABASE_URL: cmVkaXM6Ly9kZWZhdWx0Ojc4NDkyMzZiM2EzMjhjNWU5NDE5OWZhYWUxYzA1MDM5ZDZjNWU2NDhjN2E4ZDU2M0BjYWNoZTo2Mzc5
kind: Secret
metadata:
  labels:
    orchestr8.io/database: cache
    orchestr8.io/database-engine: valkey
  name: cache
  namespace: default
type: Opaque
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
  DATABASE_PASSWORD: YmQ0YjlmNjI5NmM3MWVjNTRmYmU3ZTk4NWMzOTVjMjgwMmJhYjkzYWI4NzExM2Zk
  DATABASE_URL: bXlzcWw6Ly9hcHA6YmQ0YjlmNjI5NmM3MWVjNTRmYmU3ZTk4NWMzOTVjMjgwMmJhYjkzYWI4NzExM2ZkQG1hcmlhZGI6MzMwNi9hcHA=
kind: Secret
metadata:
  labels:
    orchestr8.io/database: mariadb
    orchestr8.io/database-engine: mariadb
  name: mariadb
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  DATABASE_PASSWORD: OWYxZDhkM2Y3ODFmODdmODRlYjZkNGZmZWQ1NTljNTJiMzljZTU2OGFiYThiM2Yy
  DATABASE_URL: cG9zdGdyZXNxbDovL2FwcDo5ZjFkOGQzZjc4MWY4N2Y4NGViNmQ0ZmZlZDU1OWM1MmIzOWNlNTY4YWJhOGIzZjJAcG9zdGdyZXM6NTQzMi9hcHA=
kind: Secret
metadata:
  labels:
    orchestr8.io/database: postgres
    orchestr8.io/database-engine: postgres
  name: postgres
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  key: ZDNjNzRlNTBkNjdhYWU4NGEwNDVjNzRkNzU1NGRiODUxYjFlZGFiYmU5NjQzMTNjZDBjNTY4MDY=
kind: Secret
metadata:
  labels:
    orchestr8.io/application: shop
  name: shop-digest-key
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  API_KEY: azN5
kind: Secret
metadata:
  labels:
    orchestr8.io/application: shop
    orchestr8.io/own-variables: "true"
  name: shop-env-046a0cf5
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  ca.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNVRENDQWZlZ0F3SUJBZ0lVWDQ4ODgzSEw2SVkwUFdKd21pZ3BGWmQ0aWQ4d0NnWUlLb1pJemowRUF3SXcKVWpFU01CQUdBMVVFQ2d3SmIzSmphR1Z6ZEhJNE1Sa3dGd1lEVlFRTERCQmtOakJrT1dNeU1HUTRZV1E1T1dJMQpNU0V3SHdZRFZRUUREQmhKYm1keVpYTnpJRU5CSUdadmNpQnphRzl3TG5SbGMzUXdIaGNOTWpjd01UQTFNVEV5Ck9ERXpXaGNOTXpjd01UQTBNVEl5T0RFeldqQlNNUkl3RUFZRFZRUUtEQWx2Y21Ob1pYTjBjamd4R1RBWEJnTlYKQkFzTUVHUTJNR1E1WXpJd1pEaGhaRGs1WWpVeElUQWZCZ05WQkFNTUdFbHVaM0psYzNNZ1EwRWdabTl5SUhObwpiM0F1ZEdWemREQlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQUJPMlNpTHNlUzRvcVpBNzN5OVU3ClRhUUV4ZkVSdmYzL1NDR0xWSHRtTjN6bmloczlrWWR1UnNtR05mdzd0Wjh2MXlEN3JvVWNRZXlldHIycmk0eGsKUXpLamdhb3dnYWN3RWdZRFZSMFRBUUgvQkFnd0JnRUIvd0lCQURBT0JnTlZIUThCQWY4RUJBTUNBWVl3RXdZRApWUjBsQkF3d0NnWUlLd1lCQlFVSEF3RXdUUVlEVlIwZUFRSC9CRU13UWFBTk1BdUNDWE5vYjNBdWRHVnpkS0V3Ck1BcUhDQUFBQUFBQUFBQUFNQ0tISUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUEKTUIwR0ExVWREZ1FXQkJUOXBCMDZIYXZWMFNUWVRLODBOUENrMGlLSGFqQUtCZ2dxaGtqT1BRUURBZ05IQURCRQpBaUE1Mlh5UmU2QS8rNUpqR21sb2h0bHMzeVhyb0UzQ0NxTUgyZHpyOEx6TkpRSWdlamxuRllmbWwxckRlNTNjCk4wMFZQdTZaT2dVNlJZMzltWHhaUEN6L1lZTT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
  tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUI5VENDQVp1Z0F3SUJBZ0lVWVVaZURQVU0zVGtMUGJmV3dNWXhkRE5JSHlBd0NnWUlLb1pJemowRUF3SXcKVWpFU01CQUdBMVVFQ2d3SmIzSmphR1Z6ZEhJNE1Sa3dGd1lEVlFRTERCQmtOakJrT1dNeU1HUTRZV1E1T1dJMQpNU0V3SHdZRFZRUUREQmhKYm1keVpYTnpJRU5CSUdadmNpQnphRzl3TG5SbGMzUXdIaGNOTWpjd01UQTFNVEV5Ck9ERXpXaGNOTWpjd05EQTFNVEl5T0RFeldqQVVNUkl3RUFZRFZRUUREQWx6YUc5d0xuUmxjM1F3V1RBVEJnY3EKaGtqT1BRSUJCZ2dxaGtqT1BRTUJCd05DQUFUTUZQWXlwalhGbVBKRkprc0ZWdDE1dGl3RWRDdVBTaG1xV3UyRQpzUThiN09qcDVNK0MyVGlmWTROUEdrWFd6ZnROTEVsSjRYR1F1VjVjamU5SmVKRVVvNEdNTUlHSk1Bd0dBMVVkCkV3RUIvd1FDTUFBd0RnWURWUjBQQVFIL0JBUURBZ2VBTUJNR0ExVWRKUVFNTUFvR0NDc0dBUVVGQndNQk1CMEcKQTFVZERnUVdCQlNHWlh0SWZzWGdRUy9WT2RtdElhazNQK0RiT2pBZkJnTlZIU01FR0RBV2dCVDlwQjA2SGF2VgowU1RZVEs4ME5QQ2swaUtIYWpBVUJnTlZIUkVFRFRBTGdnbHphRzl3TG5SbGMzUXdDZ1lJS29aSXpqMEVBd0lEClNBQXdSUUlnQWV3NDNIdnNZVEV4L0RwcldQK3BiMzZwbzU0NXV5eUpHNWFZZlBrQWN4QUNJUUNnNlVxTG1lNCsKNXA3T0dEVEF2VzFHakxYakM1MVc0V1plK2UxM0gzQVFqQT09Ci0tLS0tRU5EIENFUlRJRklDQVRFLS0tLS0K
  tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ0xZQlIwalJ2Vll2VlJScmMKQWFqZzlpcXkwZ1NIckpBdCtVdVd4end6TEtlaFJBTkNBQVRNRlBZeXBqWEZtUEpGSmtzRlZ0MTV0aXdFZEN1UApTaG1xV3UyRXNROGI3T2pwNU0rQzJUaWZZNE5QR2tYV3pmdE5MRWxKNFhHUXVWNWNqZTlKZUpFVQotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
kind: Secret
metadata:
  annotations:
    orchestr8.io/ingress-ca: d60d9c20d8ad99b5
    orchestr8.io/ingress-ca-certificate: 050407046b2ac5ab01b48e87a8ddeebb5b3d5563961217feac90c143cda05562
  name: shop-tls
  namespace: default
type: kubernetes.io/tls
---
apiVersion: v1
data:
  TITLE: c2Vjb25k
kind: Secret
metadata:
  labels:
    compose.orchestr8.io/project: wiki
    compose.orchestr8.io/service: wiki
  name: wiki-env-file-0ca04a4c5a
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  TITLE: Zmlyc3Q=
kind: Secret
metadata:
  labels:
    compose.orchestr8.io/project: wiki
    compose.orchestr8.io/service: wiki
  name: wiki-env-file-df074725fd
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  key: nqh4fEC9vRaGW2QEIw+zvAb/rvucmcB95lfau9dMmZo=
kind: Secret
metadata:
  labels:
    compose.orchestr8.io/project: wiki
  name: wiki-inputs-digest-key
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
  name: wiki-run-secrets-token-1aa92c21d8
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
  name: btrfs
  namespace: default
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 64Mi
  storageClassName: disk
  volumeMode: Filesystem
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    orchestr8.io/auto-grow: "true"
    orchestr8.io/backup-retention: last=3,hourly=24,daily=7,weekly=4,monthly=6
    orchestr8.io/backup-schedule: 20 * * * *
    orchestr8.io/prefer-snapshots: "true"
  labels:
    orchestr8.io/database: cache
    orchestr8.io/database-engine: valkey
  name: cache-valkey
  namespace: default
spec:
  accessModes:
  - ReadWriteOncePod
  resources:
    requests:
      storage: 256Mi
  storageClassName: disk
  volumeMode: Filesystem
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
  name: ext4
  namespace: default
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 64Mi
  storageClassName: ext4
  volumeMode: Filesystem
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    orchestr8.io/auto-grow: "true"
    orchestr8.io/backup-retention: last=3,hourly=24,daily=7,weekly=4,monthly=6
    orchestr8.io/backup-schedule: 7 * * * *
  labels:
    orchestr8.io/database: mariadb
    orchestr8.io/database-engine: mariadb
  name: mariadb-mariadb
  namespace: default
spec:
  accessModes:
  - ReadWriteOncePod
  resources:
    requests:
      storage: 1Gi
  storageClassName: local
  volumeMode: Filesystem
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    orchestr8.io/auto-grow: "true"
    orchestr8.io/prefer-snapshots: "true"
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
  storageClassName: disk
  volumeMode: Filesystem
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    orchestr8.io/auto-grow: "true"
    orchestr8.io/backup-retention: last=3,hourly=24,daily=7,weekly=4,monthly=6
    orchestr8.io/backup-schedule: 2 * * * *
  labels:
    orchestr8.io/database: postgres
    orchestr8.io/database-engine: postgres
  name: postgres-postgres18
  namespace: default
spec:
  accessModes:
  - ReadWriteOncePod
  resources:
    requests:
      storage: 1Gi
  storageClassName: local
  volumeMode: Filesystem
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    orchestr8.io/auto-grow: "true"
    orchestr8.io/prefer-snapshots: "true"
  labels:
    orchestr8.io/application: shop
  name: shop-data
  namespace: default
spec:
  accessModes:
  - ReadWriteOncePod
  resources:
    requests:
      storage: 64Mi
  storageClassName: disk
  volumeMode: Filesystem
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    orchestr8.io/database: cache
    orchestr8.io/database-engine: valkey
  name: cache
  namespace: default
spec:
  ingress:
  - from:
    - podSelector: {}
    ports:
    - port: 6379
      protocol: TCP
  podSelector:
    matchLabels:
      orchestr8.io/database: cache
  policyTypes:
  - Ingress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    orchestr8.io/database: mariadb
    orchestr8.io/database-engine: mariadb
  name: mariadb
  namespace: default
spec:
  ingress:
  - from:
    - podSelector: {}
    ports:
    - port: 3306
      protocol: TCP
  podSelector:
    matchLabels:
      orchestr8.io/database: mariadb
  policyTypes:
  - Ingress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    orchestr8.io/database: postgres
    orchestr8.io/database-engine: postgres
  name: postgres
  namespace: default
spec:
  ingress:
  - from:
    - podSelector: {}
    ports:
    - port: 5432
      protocol: TCP
  podSelector:
    matchLabels:
      orchestr8.io/database: postgres
  policyTypes:
  - Ingress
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
  labels:
    orchestr8.io/database: cache
    orchestr8.io/database-engine: valkey
  name: cache
  namespace: default
spec:
  internalTrafficPolicy: Cluster
  ipFamilies:
  - IPv4
  ipFamilyPolicy: SingleStack
  ports:
  - name: valkey
    port: 6379
    protocol: TCP
    targetPort: 6379
  selector:
    orchestr8.io/database: cache
  sessionAffinity: None
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    orchestr8.io/database: mariadb
    orchestr8.io/database-engine: mariadb
  name: mariadb
  namespace: default
spec:
  internalTrafficPolicy: Cluster
  ipFamilies:
  - IPv4
  ipFamilyPolicy: SingleStack
  ports:
  - name: mariadb
    port: 3306
    protocol: TCP
    targetPort: 3306
  selector:
    orchestr8.io/database: mariadb
  sessionAffinity: None
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    orchestr8.io/database: postgres
    orchestr8.io/database-engine: postgres
  name: postgres
  namespace: default
spec:
  internalTrafficPolicy: Cluster
  ipFamilies:
  - IPv4
  ipFamilyPolicy: SingleStack
  ports:
  - name: postgres
    port: 5432
    protocol: TCP
    targetPort: 5432
  selector:
    orchestr8.io/database: postgres
  sessionAffinity: None
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    orchestr8.io/application: queue
  name: queue
  namespace: default
spec:
  internalTrafficPolicy: Cluster
  ipFamilies:
  - IPv4
  ipFamilyPolicy: SingleStack
  ports:
  - name: main
    port: 8080
    protocol: TCP
    targetPort: main
  selector:
    orchestr8.io/application: queue
  sessionAffinity: None
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    orchestr8.io/application: shop
  name: shop
  namespace: default
spec:
  internalTrafficPolicy: Cluster
  ipFamilies:
  - IPv4
  ipFamilyPolicy: SingleStack
  ports:
  - name: main
    port: 8080
    protocol: TCP
    targetPort: main
  selector:
    orchestr8.io/application: shop
  sessionAffinity: None
  type: ClusterIP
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
  annotations:
    orchestr8.io/resolves-to: wiki-stable-ip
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
apiVersion: v1
kind: Service
metadata:
  annotations:
    orchestr8.io/all-ports: "true"
  labels:
    compose.orchestr8.io/project: wiki
    compose.orchestr8.io/service: wiki
  name: wiki-stable-ip
  namespace: default
spec:
  internalTrafficPolicy: Cluster
  ipFamilies:
  - IPv4
  ipFamilyPolicy: SingleStack
  ports:
  - name: discard
    port: 9
    protocol: TCP
    targetPort: 9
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
  annotations:
    kubernetes.io/change-cause: 145b6b6 Change the shop
    orchestr8.io/deployed-from: '{"repository":"10.77.0.1/shop"}'
  labels:
    orchestr8.io/application: blog
  name: blog
  namespace: default
spec:
  minReadySeconds: 2
  progressDeadlineSeconds: 600
  replicas: 1
  revisionHistoryLimit: 10
  selector:
    matchLabels:
      orchestr8.io/application: blog
  strategy:
    rollingUpdate:
      maxSurge: 100%
      maxUnavailable: 0
    type: RollingUpdate
  template:
    metadata:
      labels:
        orchestr8.io/application: blog
    spec:
      containers:
      - env:
        - name: COLOR
          value: blue
        image: localhost/default/blog:d36dab50ed533b5e
        imagePullPolicy: IfNotPresent
        name: blog
        resources: {}
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
      dnsPolicy: ClusterFirst
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/arch: amd64
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 30
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    orchestr8.io/database: cache
    orchestr8.io/database-engine: valkey
  name: cache
  namespace: default
spec:
  progressDeadlineSeconds: 600
  replicas: 1
  revisionHistoryLimit: 10
  selector:
    matchLabels:
      orchestr8.io/database: cache
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        orchestr8.io/database: cache
    spec:
      automountServiceAccountToken: false
      containers:
      - command:
        - sh
        - -ec
        - |
          trap 'exit 1' INT TERM
          case $DATABASE_PASSWORD in '' | *[!A-Za-z0-9._~-]*)
            echo 'DATABASE_PASSWORD must consist of letters, digits and ._~-' >&2
            exit 1
          esac
          umask 077
          mkdir -p /data/valkey
          exec valkey-server - <<END
          dir /data/valkey
          appendonly yes
          appendfsync always
          save ""
          requirepass $DATABASE_PASSWORD
          END
        env:
        - name: DATABASE_PASSWORD
          valueFrom:
            secretKeyRef:
              key: DATABASE_PASSWORD
              name: cache
        image: registry.lab:5000/valkey:1
        imagePullPolicy: IfNotPresent
        lifecycle:
          stopSignal: SIGTERM
        name: database
        ports:
        - containerPort: 6379
          name: valkey
          protocol: TCP
        readinessProbe:
          exec:
            command:
            - sh
            - -c
            - REDISCLI_AUTH=$DATABASE_PASSWORD valkey-cli ping | grep PONG
          failureThreshold: 3
          periodSeconds: 10
          successThreshold: 1
          timeoutSeconds: 5
        resources:
          requests:
            cpu: 50m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
        startupProbe:
          exec:
            command:
            - sh
            - -c
            - REDISCLI_AUTH=$DATABASE_PASSWORD valkey-cli ping | grep PONG
          failureThreshold: 3600
          periodSeconds: 1
          successThreshold: 1
          timeoutSeconds: 5
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /data
          name: data
      dnsPolicy: ClusterFirst
      enableServiceLinks: false
      os:
        name: linux
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      volumes:
      - name: data
        persistentVolumeClaim:
          claimName: cache-valkey
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app: files
  name: files
  namespace: default
spec:
  progressDeadlineSeconds: 600
  replicas: 1
  revisionHistoryLimit: 10
  selector:
    matchLabels:
      app: files
  strategy:
    rollingUpdate:
      maxSurge: 25%
      maxUnavailable: 25%
    type: RollingUpdate
  template:
    metadata:
      labels:
        app: files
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
        - mountPath: /btrfs
          name: btrfs
        - mountPath: /ext4
          name: ext4
      dnsPolicy: ClusterFirst
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 2
      volumes:
      - name: btrfs
        persistentVolumeClaim:
          claimName: btrfs
      - name: ext4
        persistentVolumeClaim:
          claimName: ext4
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    orchestr8.io/database: mariadb
    orchestr8.io/database-engine: mariadb
  name: mariadb
  namespace: default
spec:
  progressDeadlineSeconds: 600
  replicas: 0
  revisionHistoryLimit: 10
  selector:
    matchLabels:
      orchestr8.io/database: mariadb
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        orchestr8.io/database: mariadb
    spec:
      automountServiceAccountToken: false
      containers:
      - command:
        - sh
        - -ec
        - |
          trap 'exit 1' INT TERM
          case $DATABASE_PASSWORD in '' | *[!A-Za-z0-9._~-]*)
            echo 'DATABASE_PASSWORD must consist of letters, digits and ._~-' >&2
            exit 1
          esac
          if [ ! -d /data/mariadb ]; then
            rm -rf /data/new
            mariadb-install-db --datadir=/data/new --skip-test-db --skip-name-resolve \
              --auth-root-authentication-method=socket --auth-root-socket-user="$(id -un)" >/dev/null
            sync -f /data/new
            mv /data/new /data/mariadb
            sync /data
          fi
          if mariadb-tzinfo-to-sql /usr/share/zoneinfo >/tmp/zones.sql 2>/dev/null &&
            [ "$(md5sum </tmp/zones.sql)" != "$(cat /data/mariadb/zones.md5 2>/dev/null)" ]; then
            mariadbd --datadir=/data/mariadb --socket=/tmp/setup.sock --pid-file=/tmp/mariadb.pid \
              --skip-networking --skip-grant-tables --skip-slave-start --default-time-zone=SYSTEM &
            until mariadb -S /tmp/setup.sock -e 'select 1' >/dev/null 2>&1; do kill -0 $!; sleep 0.2; done
            mariadb -S /tmp/setup.sock mysql </tmp/zones.sql && md5sum </tmp/zones.sql >/data/mariadb/zones.md5
            kill $!
            wait $!
          fi
          rm -f /tmp/zones.sql /data/import.sql
          cat >/tmp/init.sql <<END
          create database if not exists app character set utf8mb4;
          create user if not exists app identified by '$DATABASE_PASSWORD';
          alter user app identified by '$DATABASE_PASSWORD';
          grant all on app.* to app;
          END
          exec mariadbd --datadir=/data/mariadb --socket=/tmp/mariadb.sock --pid-file=/tmp/mariadb.pid \
            --bind-address='*' --skip-name-resolve --init-file=/tmp/init.sql
        env:
        - name: DATABASE_PASSWORD
          valueFrom:
            secretKeyRef:
              key: DATABASE_PASSWORD
              name: mariadb
        image: registry.lab:5000/mariadb:18
        imagePullPolicy: IfNotPresent
        lifecycle:
          stopSignal: SIGTERM
        name: database
        ports:
        - containerPort: 3306
          name: mariadb
          protocol: TCP
        readinessProbe:
          exec:
            command:
            - sh
            - -c
            - mariadb-admin -S /tmp/mariadb.sock -u "$(id -un)" ping
          failureThreshold: 3
          periodSeconds: 10
          successThreshold: 1
          timeoutSeconds: 5
        resources:
          requests:
            cpu: 50m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
        startupProbe:
          exec:
            command:
            - sh
            - -c
            - mariadb-admin -S /tmp/mariadb.sock -u "$(id -un)" ping
          failureThreshold: 3600
          periodSeconds: 1
          successThreshold: 1
          timeoutSeconds: 5
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /data
          name: data
      dnsPolicy: ClusterFirst
      enableServiceLinks: false
      os:
        name: linux
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      volumes:
      - name: data
        persistentVolumeClaim:
          claimName: mariadb-mariadb
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    orchestr8.io/database: postgres
    orchestr8.io/database-engine: postgres
  name: postgres
  namespace: default
spec:
  progressDeadlineSeconds: 600
  replicas: 0
  revisionHistoryLimit: 10
  selector:
    matchLabels:
      orchestr8.io/database: postgres
  strategy:
    type: Recreate
  template:
    metadata:
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: shm
      labels:
        orchestr8.io/database: postgres
    spec:
      automountServiceAccountToken: false
      containers:
      - command:
        - sh
        - -ec
        - |
          trap 'exit 1' INT TERM
          case $DATABASE_PASSWORD in '' | *[!A-Za-z0-9._~-]*)
            echo 'DATABASE_PASSWORD must consist of letters, digits and ._~-' >&2
            exit 1
          esac
          sql() {
            postgres --single -c log_statement=none -c log_min_error_statement=panic "$@" >/dev/null
          }
          if [ ! -d "$PGDATA" ]; then
            rm -rf /data/new /data/wal
            initdb -D /data/new -U postgres -E UTF8 --auth-local=trust --auth-host=scram-sha-256
            echo 'host all all all scram-sha-256' >>/data/new/pg_hba.conf
            printf '%s\n' 'create role app login createdb' 'create database app owner app' |
              sql -D /data/new -c exit_on_error=on template1
            mv /data/new "$PGDATA"
            sync /data/postgres/pg_hba.conf /data
          fi
          dump() { TZ=UTC LC_ALL=C pg_waldump -p . "$@" 2>/tmp/waldump.log; }
          number_of() { echo $((0x$(echo "$1" | cut -c 9-16) * 256 + 0x$(echo "$1" | cut -c 17-24))); }
          bytes_of() { echo $((0x${1%/*} * 4294967296 + 0x${1#*/})); }
          replay() (
            cd /data/replay
            pg_waldump -V >/dev/null
            first=$(ls 0* | head -n 1) last=$(ls 0* | tail -n 1) size=16777216
            set -- $(dump -r Transaction "$first" "$last" | awk -v until="$(cat until)" -v lsn=none -v end=wal '
              /^rmgr: Transaction [^,]*,[^,]*,[^,]*,[^,]*, desc: COMMIT/ && match($0, /[0-9]+-[0-9]+-[0-9]+ [0-9:.]+/) {
                if (substr($0, RSTART, RLENGTH) > until) { end = "time"; exit }
                match($0, "[0-9A-F]+/[0-9A-F]+, prev"); lsn = substr($0, RSTART, RLENGTH - 6)
              }
              END { print lsn, end }')
            [ $# = 2 ]
            broken=$(grep -E 'error|fatal' /tmp/waldump.log | grep -Eo '[0-9A-F]+/[0-9A-F]+' | head -n 1)
            if [ "$2" = wal ] && [ -n "$broken" ] && [ $(($(bytes_of "$broken") / size + 1)) -lt "$(number_of "$last")" ]; then
              echo "the archived WAL is damaged after $broken: restore the database to an earlier time" >&2
              exit 1
            fi
            [ "$1" != none ] || exit 0
            next=$(dump -t $((0x${first%????????????????})) -s "$1" -n 2 | sed -n '2s|^[^,]*,[^,]*, lsn: \([0-9A-F/]*\),.*|\1|p')
            for file in 0*; do
              length=$(($(bytes_of "${next:-7FFFFFFF/0}") - $(number_of "$file") * size))
              if [ $length -ge $size ]; then
                ln -f "$file" "$PGDATA/pg_wal/$file"
              elif [ $length -gt 0 ]; then
                head -c $length "$file" 1<>"$PGDATA/pg_wal/$file"
                dd if=/dev/null of="$PGDATA/pg_wal/$file" bs=$size seek=1 2>/dev/null
              fi
            done
          )
          if [ -e /data/replay/until ]; then
            replay
            sync -f /data
            rm /data/replay/until
            sync /data/replay
          fi
          rm -rf /data/replay
          chmod 700 "$PGDATA"
          rm -f "$PGDATA/postmaster.pid"
          begin_run() {
            mkdir -p /data/wal && touch /data/wal/runs && {
              tail -n 21 /data/wal/runs
              echo "ended $(date -r "$(ls -t "$PGDATA"/pg_wal/0* | head -n 1)" +%s)"
              echo "started $(($(date +%s) + 1))"
            } >/data/wal/new && sync /data/wal/new && mv /data/wal/new /data/wal/runs && sync /data/wal
          }
          set --
          if [ "$(postgres -C archive_mode)" = off ] && [ "$(postgres -C wal_level)" != minimal ] &&
            command -v pg_waldump >/dev/null && begin_run; then
            cat >/tmp/spool <<'END'
          [ -e /data/wal/position ] || exit 0
          free=$(df -Pm /data | awk 'NR == 2 { print $4 }') used=$(($(ls /data/wal | grep -c '^0') * 16))
          if [ "$free" -lt 64 ]; then
            rm -f /data/wal/0*
          elif [ $used -lt "$free" ] && [ $used -lt 4096 ]; then
            cp -p "$1" /data/wal/new && sync /data/wal/new && mv /data/wal/new "/data/wal/$2" || rm -f /data/wal/new
          fi
          exit 0
          END
            set -- -c archive_mode=on -c 'archive_command=sh /tmp/spool %p %f'
          else
            rm -rf /data/wal
          fi
          echo "alter role app password '$DATABASE_PASSWORD'" |
            sql "$@" -c password_encryption=scram-sha-256 -c default_transaction_read_only=off template1
          postgres -h '*' -k /tmp "$@" &
          server=$!
          set +e
          trap 'while kill -INT $server 2>/dev/null; do sleep 0.1; done' INT TERM
          trap 'kill -HUP $server' HUP
          while wait $server; status=$?; kill -0 $server 2>/dev/null; do :; done
          [ $status -le 128 ] || { wait $server; status=$?; }
          [ ! -e /data/wal/runs ] || echo "stopped $(($(date +%s) + 1))" >>/data/wal/runs
          if [ -e /data/wal/position ] && touch /data/wal/flush; then
            for attempt in $(seq 100); do [ -e /data/wal/flush ] && sleep 0.1; done
          fi
          exit $status
        env:
        - name: PGDATA
          value: /data/postgres
        - name: PGHOST
          value: /tmp
        - name: DATABASE_PASSWORD
          valueFrom:
            secretKeyRef:
              key: DATABASE_PASSWORD
              name: postgres
        image: registry.lab:5000/postgres:18
        imagePullPolicy: IfNotPresent
        lifecycle:
          stopSignal: SIGINT
        name: database
        ports:
        - containerPort: 5432
          name: postgres
          protocol: TCP
        readinessProbe:
          exec:
            command:
            - pg_isready
            - -U
            - postgres
          failureThreshold: 3
          periodSeconds: 10
          successThreshold: 1
          timeoutSeconds: 5
        resources:
          requests:
            cpu: 50m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
        startupProbe:
          exec:
            command:
            - pg_isready
            - -U
            - postgres
          failureThreshold: 3600
          periodSeconds: 1
          successThreshold: 1
          timeoutSeconds: 5
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /data
          name: data
        - mountPath: /dev/shm
          name: shm
      dnsPolicy: ClusterFirst
      enableServiceLinks: false
      os:
        name: linux
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      volumes:
      - name: data
        persistentVolumeClaim:
          claimName: postgres-postgres18
      - emptyDir:
          medium: Memory
        name: shm
---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    orchestr8.io/deployed-from: '{"repository":"registry.lab:5000/web","source":{"image":"registry.lab:5000/web:1"}}'
  labels:
    orchestr8.io/application: queue
  name: queue
  namespace: default
spec:
  progressDeadlineSeconds: 600
  replicas: 1
  revisionHistoryLimit: 10
  selector:
    matchLabels:
      orchestr8.io/application: queue
  strategy:
    rollingUpdate:
      maxSurge: 100%
      maxUnavailable: 0
    type: RollingUpdate
  template:
    metadata:
      labels:
        orchestr8.io/application: queue
    spec:
      containers:
      - image: registry.lab:5000/web:1@sha256:2791d82dfcbbab9751d94943033f30f5495a3fceb4b9c320960d203094d10e15
        imagePullPolicy: IfNotPresent
        name: queue
        ports:
        - containerPort: 8080
          name: main
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          periodSeconds: 5
          successThreshold: 1
          tcpSocket:
            port: main
          timeoutSeconds: 5
        resources: {}
        startupProbe:
          failureThreshold: 600
          periodSeconds: 1
          successThreshold: 1
          tcpSocket:
            port: main
          timeoutSeconds: 5
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
      dnsPolicy: ClusterFirst
      enableServiceLinks: false
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 30
---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    orchestr8.io/deployed-from: '{"repository":"registry.lab:5000/web","source":{"image":"registry.lab:5000/web:2"}}'
    orchestr8.io/env-files: '{"paths":["/root/shop.env"],"digest":"291e9ac73597b3286bce"}'
    orchestr8.io/release-command: "true"
  labels:
    orchestr8.io/application: shop
  name: shop
  namespace: default
spec:
  progressDeadlineSeconds: 600
  replicas: 1
  revisionHistoryLimit: 10
  selector:
    matchLabels:
      orchestr8.io/application: shop
  strategy:
    type: Recreate
  template:
    metadata:
      annotations:
        orchestr8.io/fill-from-image: data
        orchestr8.io/own-variables: shop-env-046a0cf5
        orchestr8.io/variables-digest: 2:5da8da9a6a94c6074c2f
      labels:
        orchestr8.io/application: shop
    spec:
      containers:
      - env:
        - name: COLOR
          value: red
        - name: REDIS_URL
          valueFrom:
            secretKeyRef:
              key: DATABASE_URL
              name: cache
        envFrom:
        - secretRef:
            name: shop-env-046a0cf5
        image: registry.lab:5000/web:2@sha256:ca9cf2700a75d0c7b5195a07bdf58df66bfd366e5222dd59b10ab634b4b0b70d
        imagePullPolicy: IfNotPresent
        name: shop
        ports:
        - containerPort: 8080
          name: main
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          periodSeconds: 5
          successThreshold: 1
          tcpSocket:
            port: main
          timeoutSeconds: 5
        resources: {}
        startupProbe:
          failureThreshold: 600
          periodSeconds: 1
          successThreshold: 1
          tcpSocket:
            port: main
          timeoutSeconds: 5
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
        volumeMounts:
        - mountPath: /data
          name: data
      dnsPolicy: ClusterFirst
      enableServiceLinks: false
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 30
      volumes:
      - name: data
        persistentVolumeClaim:
          claimName: shop-data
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
    compose.orchestr8.io/image-volumes: '{"wiki": []}'
    orchestr8.io/release: release-wiki-92z94
    orchestr8.io/released-at: "2027-01-05T12:27:50.803445+00:00"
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
        compose.orchestr8.io/inputs-digest: 7a19160c0c61c2124d19
        orchestr8.io/docker-options: '{}'
        orchestr8.io/fill-from-image: pages-c3f0
      labels:
        compose.orchestr8.io/claims-of: wiki
        compose.orchestr8.io/project: wiki
        compose.orchestr8.io/service: wiki
        network.compose.orchestr8.io/wiki_default: member
    spec:
      affinity:
        podAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  compose.orchestr8.io/claims-of: wiki
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - args:
        - sh
        - -c
        - trap 'exit 0' TERM; while true; do sleep 3600 & wait; done
        envFrom:
        - secretRef:
            name: wiki-env-file-0ca04a4c5a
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
          secretName: wiki-run-secrets-token-1aa92c21d8
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  annotations:
    ingress.orchestr8.io/cluster-ca: "true"
    ingress.orchestr8.io/redirect-to-https: "true"
    ingress.orchestr8.io/reuse-connections: "false"
  labels:
    orchestr8.io/application: shop
  name: shop
  namespace: default
spec:
  ingressClassName: orchestr8
  rules:
  - host: shop.test
    http:
      paths:
      - backend:
          service:
            name: shop
            port:
              name: main
        path: /
        pathType: Prefix
  tls:
  - hosts:
    - shop.test
    secretName: shop-tls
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
apiVersion: v1
kind: Pod
metadata:
  name: queue-release-e7f1309dc0b4
  namespace: default
spec:
  containers:
  - command:
    - sleep
    - "9999"
    env:
    - name: STEP
      value: "2"
    image: registry.lab:5000/web:1@sha256:2791d82dfcbbab9751d94943033f30f5495a3fceb4b9c320960d203094d10e15
    imagePullPolicy: IfNotPresent
    name: queue
    resources: {}
    terminationMessagePath: /dev/termination-log
    terminationMessagePolicy: File
    volumeMounts:
    - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
      name: kube-api-access
      readOnly: true
  dnsPolicy: ClusterFirst
  enableServiceLinks: false
  restartPolicy: Never
  schedulerName: default-scheduler
  securityContext: {}
  serviceAccount: default
  serviceAccountName: default
  terminationGracePeriodSeconds: 30
  tolerations:
  - effect: NoExecute
    key: node.kubernetes.io/not-ready
    operator: Exists
    tolerationSeconds: 300
  - effect: NoExecute
    key: node.kubernetes.io/unreachable
    operator: Exists
    tolerationSeconds: 3
  volumes:
  - name: kube-api-access
    projected:
      defaultMode: 420
      sources:
      - serviceAccountToken:
          expirationSeconds: 3600
          path: token
      - configMap:
          items:
          - key: ca.crt
            path: ca.crt
          name: kube-root-ca.crt
      - downwardAPI:
          items:
          - fieldRef:
              apiVersion: v1
              fieldPath: metadata.namespace
            path: namespace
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
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata:
  name: before
  namespace: default
spec:
  source:
    persistentVolumeClaimName: btrfs
  volumeSnapshotClassName: disk
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotContent
metadata:
  annotations:
    orchestr8.io/snapshot-handle: h1/pvc-aa589775-5a5b-4f5d-a523-0da93e757a0e/snapshot-939c0c82-9ff6-400a-a2de-c41b20c41077
  name: snapcontent-939c0c82-9ff6-400a-a2de-c41b20c41077
spec:
  deletionPolicy: Delete
  driver: orchestr8.io/disk
  source:
    volumeHandle: pvc-aa589775-5a5b-4f5d-a523-0da93e757a0e
  sourceVolumeMode: Filesystem
  volumeSnapshotClassName: disk
  volumeSnapshotRef:
    apiVersion: snapshot.storage.k8s.io/v1
    kind: VolumeSnapshot
    name: before
    namespace: default
    uid: 939c0c82-9ff6-400a-a2de-c41b20c41077
---
apiVersion: example.com/v1
kind: Widget
metadata:
  name: gear
  namespace: default
spec:
  teeth: 12
# end of the export
