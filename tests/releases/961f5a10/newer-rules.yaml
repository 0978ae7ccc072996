# orchestr8 export of 2027-01-05 12:06 UTC
---
apiVersion: v1
kind: Namespace
metadata:
  name: other
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: crontabs.stable.example.com
spec:
  conversion:
    strategy: None
  group: stable.example.com
  names:
    categories:
    - all
    kind: CronTab
    listKind: CronTabList
    plural: crontabs
    shortNames:
    - cr
    singular: crontab
  scope: Namespaced
  versions:
  - name: v1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              size:
                maximum: 5.0
                type: integer
              tags:
                items:
                  type: string
                type: array
                x-kubernetes-validations:
                - rule: self.all(a, self.all(b, a == b || a != b))
            type: object
          status:
            type: object
            x-kubernetes-preserve-unknown-fields: true
        type: object
    served: true
    storage: true
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: searches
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
      - env:
        - name: "N"
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.labels['app']
        envFrom:
        - configMapRef:
            name: c
        image: web:1
        imagePullPolicy: IfNotPresent
        name: web
        ports:
        - containerPort: 80
          name: http
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /
            port: http
            scheme: HTTP
          periodSeconds: 10
          successThreshold: 1
          timeoutSeconds: 1
        resources:
          limits:
            cpu: "1"
            memory: 64Mi
          requests:
            cpu: 100m
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
        volumeMounts:
        - mountPath: /tmp
          name: tmp
      dnsConfig:
        options:
        - {}
        searches:
        - Corp.example
      dnsPolicy: ClusterFirst
      enableServiceLinks: true
      initContainers:
      - image: web:1
        imagePullPolicy: IfNotPresent
        name: init
        resources: {}
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
      nodeSelector:
        disk: ssd
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 30
      tolerations:
      - effect: NoExecute
        key: a
        operator: Exists
        tolerationSeconds: 5
      volumes:
      - emptyDir:
          sizeLimit: 1Gi
        name: tmp
---
apiVersion: v1
kind: Endpoints
metadata:
  name: zone
  namespace: default
subsets:
- addresses:
  - ip: fe80::1%eth0
  ports:
  - port: 80
    protocol: TCP
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: port
  namespace: default
spec:
  defaultBackend:
    service:
      name: other
      port:
        name: HTTP
  ingressClassName: orchestr8
  rules:
  - host: '*.example.com'
    http:
      paths:
      - backend:
          service:
            name: web
            port:
              number: 80
        path: /a
        pathType: Prefix
      - backend:
          resource:
            kind: B
            name: b
        pathType: ImplementationSpecific
  tls:
  - hosts:
    - a.example.com
    secretName: a-tls
---
apiVersion: batch/v1
kind: Job
metadata:
  labels:
    batch.kubernetes.io/job-name: devices
    job-name: devices
  name: devices
  namespace: default
spec:
  backoffLimit: 2147483647
  backoffLimitPerIndex: 1
  completionMode: Indexed
  completions: 5
  manualSelector: false
  parallelism: 2
  podFailurePolicy:
    rules:
    - action: FailIndex
      onExitCodes:
        operator: In
        values:
        - 3
        - 42
    - action: Ignore
      onPodConditions:
      - status: "True"
        type: DisruptionTarget
  podReplacementPolicy: Failed
  successPolicy:
    rules:
    - succeededCount: 2
      succeededIndexes: 0,2-4
  suspend: false
  template:
    metadata:
      labels:
        batch.kubernetes.io/job-name: devices
        job-name: devices
    spec:
      containers:
      - env:
        - name: "N"
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.labels['app']
        envFrom:
        - configMapRef:
            name: c
        image: web:1
        imagePullPolicy: IfNotPresent
        name: web
        ports:
        - containerPort: 80
          name: http
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /
            port: http
            scheme: HTTP
          periodSeconds: 10
          successThreshold: 1
          timeoutSeconds: 1
        resources:
          limits:
            cpu: "1"
            memory: 64Mi
          requests:
            cpu: 100m
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
        volumeDevices:
        - devicePath: /dev/a
          name: gone
        volumeMounts:
        - mountPath: /tmp
          name: tmp
      dnsPolicy: ClusterFirst
      initContainers:
      - image: web:1
        imagePullPolicy: IfNotPresent
        name: init
        resources: {}
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
      nodeSelector:
        disk: ssd
      restartPolicy: Never
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 30
      tolerations:
      - effect: NoExecute
        key: a
        operator: Exists
        tolerationSeconds: 5
      volumes:
      - emptyDir:
          sizeLimit: 1Gi
        name: tmp
---
apiVersion: v1
kind: Pod
metadata:
  name: device
  namespace: default
spec:
  containers:
  - env:
    - name: "N"
      valueFrom:
        fieldRef:
          apiVersion: v1
          fieldPath: metadata.labels['app']
    envFrom:
    - configMapRef:
        name: c
    image: web:1
    imagePullPolicy: IfNotPresent
    name: web
    ports:
    - containerPort: 80
      name: http
      protocol: TCP
    readinessProbe:
      failureThreshold: 3
      httpGet:
        path: /
        port: http
        scheme: HTTP
      periodSeconds: 10
      successThreshold: 1
      timeoutSeconds: 1
    resources:
      limits:
        cpu: "1"
        memory: 64Mi
      requests:
        cpu: 100m
        memory: 64Mi
    terminationMessagePath: /dev/termination-log
    terminationMessagePolicy: File
    volumeDevices:
    - devicePath: /dev/a
      name: gone
    volumeMounts:
    - mountPath: /tmp
      name: tmp
  dnsPolicy: ClusterFirst
  enableServiceLinks: true
  initContainers:
  - image: web:1
    imagePullPolicy: IfNotPresent
    name: init
    resources: {}
    terminationMessagePath: /dev/termination-log
    terminationMessagePolicy: File
  nodeSelector:
    disk: ssd
  restartPolicy: Always
  schedulerName: default-scheduler
  securityContext: {}
  terminationGracePeriodSeconds: 30
  tolerations:
  - effect: NoExecute
    key: a
    operator: Exists
    tolerationSeconds: 5
  volumes:
  - emptyDir:
      sizeLimit: 1Gi
    name: tmp
---
apiVersion: apps/v1
kind: ReplicaSet
metadata:
  name: sourceless
  namespace: default
spec:
  replicas: 1
  selector:
    matchExpressions:
    - key: app
      operator: In
      values:
      - web
  template:
    metadata:
      labels:
        app: web
    spec:
      containers:
      - env:
        - name: "N"
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.labels['app']
        envFrom:
        - configMapRef:
            name: c
        image: web:1
        imagePullPolicy: IfNotPresent
        name: web
        ports:
        - containerPort: 80
          name: http
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /
            port: http
            scheme: HTTP
          periodSeconds: 10
          successThreshold: 1
          timeoutSeconds: 1
        resources:
          limits:
            cpu: "1"
            memory: 64Mi
          requests:
            cpu: 100m
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
        volumeMounts:
        - mountPath: /tmp
          name: tmp
      dnsPolicy: ClusterFirst
      enableServiceLinks: true
      initContainers:
      - image: web:1
        imagePullPolicy: IfNotPresent
        name: init
        resources: {}
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
      nodeSelector:
        disk: ssd
      resourceClaims:
      - name: A_b
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 30
      tolerations:
      - effect: NoExecute
        key: a
        operator: Exists
        tolerationSeconds: 5
      volumes:
      - emptyDir:
          sizeLimit: 1Gi
        name: tmp
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: claims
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
      app: web
  serviceName: web
  template:
    metadata:
      labels:
        app: web
    spec:
      containers:
      - env:
        - name: "N"
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.labels['app']
        envFrom:
        - configMapRef:
            name: c
        image: web:1
        imagePullPolicy: IfNotPresent
        name: web
        ports:
        - containerPort: 80
          name: http
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /
            port: http
            scheme: HTTP
          periodSeconds: 10
          successThreshold: 1
          timeoutSeconds: 1
        resources:
          claims:
          - name: gpu
          limits:
            cpu: "1"
            memory: 64Mi
          requests:
            cpu: 100m
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
        volumeMounts:
        - mountPath: /tmp
          name: tmp
      dnsPolicy: ClusterFirst
      enableServiceLinks: true
      initContainers:
      - image: web:1
        imagePullPolicy: IfNotPresent
        name: init
        resources: {}
        terminationMessagePath: /dev/termination-log
        terminationMessagePolicy: File
      nodeSelector:
        disk: ssd
      restartPolicy: Always
      schedulerName: default-scheduler
      securityContext: {}
      terminationGracePeriodSeconds: 30
      tolerations:
      - effect: NoExecute
        key: a
        operator: Exists
        tolerationSeconds: 5
      volumes:
      - emptyDir:
          sizeLimit: 1Gi
        name: tmp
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
          storage: 1Gi
      volumeMode: Filesystem
    status: {}
---
apiVersion: stable.example.com/v1
kind: CronTab
metadata:
  name: c
  namespace: default
spec:
  size: 9
# end of the export
