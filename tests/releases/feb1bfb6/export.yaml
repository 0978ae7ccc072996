# orchestr8 export of 2027-01-05 12:14 UTC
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
  DATABASE_PASSWORD: ODI3YmUwNTViZTQ1NjQ2N2EwNjY5YTU4YTY1MWM2NzIzMGFiNDhkNDlkZmY2MDgw
  DATABASE_URL: cmVkaXM6Ly9kZWZhdWx0OjgyN2JlMDU1YmU0NTY0NjdhMDY2OWE1OGE2NTFjNjcyMzBhYjQ4ZDQ5ZGZmNjA4MEBjYWNoZTo2Mzc5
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
  DATABASE_PASSWORD: OTIwZWQ2ZWE1NzUwMTQzYTk1MDA1ZjQ0Zjg5NjJjZGI2YWZlYjljZWFhMDRhYjBl
  DATABASE_URL: bXlzcWw6Ly9hcHA6OTIwZWQ2ZWE1NzUwMTQzYTk1MDA1ZjQ0Zjg5NjJjZGI2YWZlYjljZWFhMDRhYjBlQG1hcmlhZGI6MzMwNi9hcHA=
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
  DATABASE_PASSWORD: YTNjNTMzMDhlMzliOWVkZmFmMjgyZjlmMWZhODAyNGEzMDlmNmIxZTgzZGNlMjE1
  DATABASE_URL: cG9zdGdyZXNxbDovL2FwcDphM2M1MzMwOGUzOWI5ZWRmYWYyODJmOWYxZmE4MDI0YTMwOWY2YjFlODNkY2UyMTVAcG9zdGdyZXM6NTQzMi9hcHA=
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
  key: OTdjYTU5ZTRmNTVjMmE2MWRiNzFjYzJiNzYyMWEyZmJkZmU0YjhkZTI3NTYxMGQxM2U3MGYxNDQ=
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
  name: shop-env-81473e0c
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  ca.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNVVENDQWZlZ0F3SUJBZ0lVR25UbEtEZG9MdjdpNExDVlhrNUp4Vy9qV1RFd0NnWUlLb1pJemowRUF3SXcKVWpFU01CQUdBMVVFQ2d3SmIzSmphR1Z6ZEhJNE1Sa3dGd1lEVlFRTERCQTNaV1l4T0dVek1EUmpPV015TkRnMQpNU0V3SHdZRFZRUUREQmhKYm1keVpYTnpJRU5CSUdadmNpQnphRzl3TG5SbGMzUXdIaGNOTWpjd01UQTFNVEV4Ck16TTJXaGNOTXpjd01UQTBNVEl4TXpNMldqQlNNUkl3RUFZRFZRUUtEQWx2Y21Ob1pYTjBjamd4R1RBWEJnTlYKQkFzTUVEZGxaakU0WlRNd05HTTVZekkwT0RVeElUQWZCZ05WQkFNTUdFbHVaM0psYzNNZ1EwRWdabTl5SUhObwpiM0F1ZEdWemREQlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQUJOWnhZakcxRTlMQjZVa3A2aStUCnFtNHNUWTUyeXlWYzBLMitaWHdzUGxOamxOQ3NGWlZBZHpKbytwek9OZzFZVzJhUlRYU1gyRnp1cmIvSEJXOGoKVEwyamdhb3dnYWN3RWdZRFZSMFRBUUgvQkFnd0JnRUIvd0lCQURBT0JnTlZIUThCQWY4RUJBTUNBWVl3RXdZRApWUjBsQkF3d0NnWUlLd1lCQlFVSEF3RXdUUVlEVlIwZUFRSC9CRU13UWFBTk1BdUNDWE5vYjNBdWRHVnpkS0V3Ck1BcUhDQUFBQUFBQUFBQUFNQ0tISUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUEKTUIwR0ExVWREZ1FXQkJSRFhZK2V4Rk5tNnpBWjdTUmxTdUJJYWJ5MkFEQUtCZ2dxaGtqT1BRUURBZ05JQURCRgpBaUVBd3FJYko2R3NNRUFnSHk5a3pVWERSS2k4TTdpUFA3VEVtTlI2MjhqNy9XTUNJR1JqbVQ5eXRsZWZFQ3JqCnpoMFVPTHlPZzRyT0Y3SEhpN1dPY1VpcGZ0YTgKLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
  tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUI5VENDQVp1Z0F3SUJBZ0lVZUExZmcxclkvVmw4V3FLVklqRC82dkVTazlvd0NnWUlLb1pJemowRUF3SXcKVWpFU01CQUdBMVVFQ2d3SmIzSmphR1Z6ZEhJNE1Sa3dGd1lEVlFRTERCQTNaV1l4T0dVek1EUmpPV015TkRnMQpNU0V3SHdZRFZRUUREQmhKYm1keVpYTnpJRU5CSUdadmNpQnphRzl3TG5SbGMzUXdIaGNOTWpjd01UQTFNVEV4Ck16TTJXaGNOTWpjd05EQTFNVEl4TXpNMldqQVVNUkl3RUFZRFZRUUREQWx6YUc5d0xuUmxjM1F3V1RBVEJnY3EKaGtqT1BRSUJCZ2dxaGtqT1BRTUJCd05DQUFSQk50dmFGRVhKbktiK0pscFhvNFlyc0poMzBsdG80ZndoVVRjRwoxN2NkYS9vYnNJeXhNMVZEckFpNDU4VDhHa1hMWk1RMG9kblRrK1NxMG9HYjBVcURvNEdNTUlHSk1Bd0dBMVVkCkV3RUIvd1FDTUFBd0RnWURWUjBQQVFIL0JBUURBZ2VBTUJNR0ExVWRKUVFNTUFvR0NDc0dBUVVGQndNQk1CMEcKQTFVZERnUVdCQlJHK0kxRGZDWnNCSGhoTEpPOFFRbEZmcTdpNnpBZkJnTlZIU01FR0RBV2dCUkRYWStleEZObQo2ekFaN1NSbFN1QklhYnkyQURBVUJnTlZIUkVFRFRBTGdnbHphRzl3TG5SbGMzUXdDZ1lJS29aSXpqMEVBd0lEClNBQXdSUUloQUwwajZrUENUYXAzK1JjUFZlSjZDQnE1M1VlNk5WVnhkR3dFTkRwWW4wRHNBaUErM1NueEZkQkkKMWZlT1MyUG1FUmRmc04wcW5kYVJaUnVMdlV0Q0NoV0QzZz09Ci0tLS0tRU5EIENFUlRJRklDQVRFLS0tLS0K
  tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ0dLT2QzOWZhMzd3bktJUG0KN1RPTVdoZjlWWkJja1RaN0w5b0R2U29RaWZ5aFJBTkNBQVJCTnR2YUZFWEpuS2IrSmxwWG80WXJzSmgzMGx0bwo0ZndoVVRjRzE3Y2RhL29ic0l5eE0xVkRyQWk0NThUOEdrWExaTVEwb2RuVGsrU3Ewb0diMFVxRAotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
kind: Secret
metadata:
  annotations:
    orchestr8.io/ingress-ca: 7ef18e304c9c2485
    orchestr8.io/ingress-ca-certificate: 93bda9560ee52445b61fdc475a458548fa4330aa188540ddc0eb1fa01ba387fb
  name: shop-tls
  namespace: default
type: kubernetes.io/tls
---
apiVersion: v1
data:
  TITLE: Zmlyc3Q=
kind: Secret
metadata:
  labels:
    compose.orchestr8.io/project: wiki
    compose.orchestr8.io/service: wiki
  name: wiki-env-file-04f1402b08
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
  name: wiki-env-file-3f031eeafc
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  key: Z09+yQu/+gRl3ux1b2h4PnnyvyZ2qO0DvLOMt/uYw0I=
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
  name: wiki-run-secrets-token-d8164417d5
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
    kubernetes.io/change-cause: ac1ed1b Change the shop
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
            rm -rf /data/new
            initdb -D /data/new -U postgres -E UTF8 --auth-local=trust --auth-host=scram-sha-256
            echo 'host all all all scram-sha-256' >>/data/new/pg_hba.conf
            printf '%s\n' 'create role app login createdb' 'create database app owner app' |
              sql -D /data/new -c exit_on_error=on template1
            mv /data/new "$PGDATA"
            sync /data/postgres/pg_hba.conf /data
          fi
          chmod 700 "$PGDATA"
          rm -f "$PGDATA/postmaster.pid"
          echo "alter role app password '$DATABASE_PASSWORD'" |
            sql -c password_encryption=scram-sha-256 -c default_transaction_read_only=off template1
          exec postgres -h '*' -k /tmp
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
    orchestr8.io/deployed-from: '{"repository":"registry.lab:5000/web"}'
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
    orchestr8.io/deployed-from: '{"repository":"registry.lab:5000/web"}'
    orchestr8.io/env-files: '{"paths":["/root/shop.env"],"digest":"384fa0adc9a4169c2886"}'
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
        orchestr8.io/own-variables: shop-env-81473e0c
        orchestr8.io/variables-digest: 2:70c7dcdace09c8cf6300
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
            name: shop-env-81473e0c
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
        compose.orchestr8.io/inputs-digest: a400ff6fa979adfddc03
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
            name: wiki-env-file-3f031eeafc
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
          secretName: wiki-run-secrets-token-d8164417d5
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
  name: queue-release-a27340fd612e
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
    orchestr8.io/snapshot-handle: h1/pvc-216af93c-84a1-454d-8a90-ecfeeb54f92f/snapshot-d9c27fc5-20bd-4678-862a-d995b92b1236
  name: snapcontent-d9c27fc5-20bd-4678-862a-d995b92b1236
spec:
  deletionPolicy: Delete
  driver: orchestr8.io/disk
  source:
    volumeHandle: pvc-216af93c-84a1-454d-8a90-ecfeeb54f92f
  sourceVolumeMode: Filesystem
  volumeSnapshotClassName: disk
  volumeSnapshotRef:
    apiVersion: snapshot.storage.k8s.io/v1
    kind: VolumeSnapshot
    name: before
    namespace: default
    uid: d9c27fc5-20bd-4678-862a-d995b92b1236
---
apiVersion: example.com/v1
kind: Widget
metadata:
  name: gear
  namespace: default
spec:
  teeth: 12
# end of the export
