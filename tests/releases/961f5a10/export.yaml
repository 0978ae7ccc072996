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
  PASSWORD: aHVudGVyMg==
kind: Secret
metadata:
  name: login
  namespace: default
type: Opaque
---
apiVersion: v1
data:
  ca.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNVakNDQWZlZ0F3SUJBZ0lVTjIwemhpdlVDZmNocDgzNUYwOFVhS0R6bVhNd0NnWUlLb1pJemowRUF3SXcKVWpFU01CQUdBMVVFQ2d3SmIzSmphR1Z6ZEhJNE1Sa3dGd1lEVlFRTERCQXdZMk14Tm1ZNU5HWmlPR0ZqWW1JMgpNU0V3SHdZRFZRUUREQmhKYm1keVpYTnpJRU5CSUdadmNpQnphRzl3TG5SbGMzUXdIaGNOTWpjd01UQTFNVEV4Ck16STFXaGNOTXpjd01UQTBNVEl4TXpJMVdqQlNNUkl3RUFZRFZRUUtEQWx2Y21Ob1pYTjBjamd4R1RBWEJnTlYKQkFzTUVEQmpZekUyWmprMFptSTRZV05pWWpZeElUQWZCZ05WQkFNTUdFbHVaM0psYzNNZ1EwRWdabTl5SUhObwpiM0F1ZEdWemREQlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQUJNWHhhcy9zSzFZaU12dkVQT3c1CnBHaGhmWXBHc29pMVk5bHVjVUJiVUxJNkVsVzl6ZXNvZjlZRHg3L1hId09nNjJwMDZORDh6SUtwN0FVN3ZIdGYKYlVLamdhb3dnYWN3RWdZRFZSMFRBUUgvQkFnd0JnRUIvd0lCQURBT0JnTlZIUThCQWY4RUJBTUNBWVl3RXdZRApWUjBsQkF3d0NnWUlLd1lCQlFVSEF3RXdUUVlEVlIwZUFRSC9CRU13UWFBTk1BdUNDWE5vYjNBdWRHVnpkS0V3Ck1BcUhDQUFBQUFBQUFBQUFNQ0tISUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUEKTUIwR0ExVWREZ1FXQkJTS2lVRURuaHQrUGJrdmtqRXdiSjJhOHRHWkZUQUtCZ2dxaGtqT1BRUURBZ05KQURCRwpBaUVBaHlwRUZmVFZoeVZTTVVESkp6RGV5MlM5eU1BS1lzMHA4aDNYTGprVHVxWUNJUUNFSjRRUFBOSGZXaXFvCkhZQUlWTktYcEY4NkxoT0M0K3ljczRRUmE2YXpRQT09Ci0tLS0tRU5EIENFUlRJRklDQVRFLS0tLS0K
  tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUI5akNDQVp1Z0F3SUJBZ0lVSFNBZkxORHdYZHY0ais4aDk3bmtsc1ExTnd3d0NnWUlLb1pJemowRUF3SXcKVWpFU01CQUdBMVVFQ2d3SmIzSmphR1Z6ZEhJNE1Sa3dGd1lEVlFRTERCQXdZMk14Tm1ZNU5HWmlPR0ZqWW1JMgpNU0V3SHdZRFZRUUREQmhKYm1keVpYTnpJRU5CSUdadmNpQnphRzl3TG5SbGMzUXdIaGNOTWpjd01UQTFNVEV4Ck16STFXaGNOTWpjd05EQTFNVEl4TXpJMVdqQVVNUkl3RUFZRFZRUUREQWx6YUc5d0xuUmxjM1F3V1RBVEJnY3EKaGtqT1BRSUJCZ2dxaGtqT1BRTUJCd05DQUFRMWJKSVVhd2RSQ3dHVVhQZXNLcW5XWXR5VXBXMGVVRDcxLzV1NwpHb3hPVTJQclg2ZmVsZHpvZXhPQ3pWOTVNdFdqYmFRNHUzeUVTQ1dBemk3TkxkUWhvNEdNTUlHSk1Bd0dBMVVkCkV3RUIvd1FDTUFBd0RnWURWUjBQQVFIL0JBUURBZ2VBTUJNR0ExVWRKUVFNTUFvR0NDc0dBUVVGQndNQk1CMEcKQTFVZERnUVdCQlJqcUhtZ3JsS0YrWlM0MEpUSkoydlI4c1gwUGpBZkJnTlZIU01FR0RBV2dCU0tpVUVEbmh0KwpQYmt2a2pFd2JKMmE4dEdaRlRBVUJnTlZIUkVFRFRBTGdnbHphRzl3TG5SbGMzUXdDZ1lJS29aSXpqMEVBd0lEClNRQXdSZ0loQVBJNnpsd2d0cVpiYW1CeG1BcDhwZjIxQktYT0tlbDJ0Tk1wTFFYa0VoYUpBaUVBdCtCZitVb1UKUXltYmREZkNod3UwdFhjM1NvSWRncjdFN0JhK01Cc2h6Y2M9Ci0tLS0tRU5EIENFUlRJRklDQVRFLS0tLS0K
  tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ2NsK09WV1lYRktiTk9RSjIKNjZURUxJa2xFTGJlRllpVzBuV0x6bmNtSFltaFJBTkNBQVExYkpJVWF3ZFJDd0dVWFBlc0txbldZdHlVcFcwZQpVRDcxLzV1N0dveE9VMlByWDZmZWxkem9leE9DelY5NU10V2piYVE0dTN5RVNDV0F6aTdOTGRRaAotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
kind: Secret
metadata:
  annotations:
    orchestr8.io/ingress-ca: 0cc16f94fb8acbb6
    orchestr8.io/ingress-ca-certificate: 866327c26bd89f96883f672442d1445d938edb4f49197c21bd29e1ff7e676cdc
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
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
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
      labels:
        orchestr8.io/application: shop
    spec:
      containers:
      - env:
        - name: COLOR
          value: red
        image: registry.lab:5000/web:2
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
        compose.orchestr8.io/inputs-digest: 6e42ab2ba4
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
    orchestr8.io/snapshot-handle: h1/pvc-30ca37d8-dedd-4ddb-bbf4-6ef04735742e/snapshot-07216e00-b523-45b5-b858-3a91dbc0e467
  name: snapcontent-07216e00-b523-45b5-b858-3a91dbc0e467
spec:
  deletionPolicy: Delete
  driver: orchestr8.io/disk
  source:
    volumeHandle: pvc-30ca37d8-dedd-4ddb-bbf4-6ef04735742e
  sourceVolumeMode: Filesystem
  volumeSnapshotClassName: disk
  volumeSnapshotRef:
    apiVersion: snapshot.storage.k8s.io/v1
    kind: VolumeSnapshot
    name: before
    namespace: default
    uid: 07216e00-b523-45b5-b858-3a91dbc0e467
---
apiVersion: example.com/v1
kind: Widget
metadata:
  name: gear
  namespace: default
spec:
  teeth: 12
# end of the export
