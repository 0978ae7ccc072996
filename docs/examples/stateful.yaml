# A StatefulSet of two servers with stable names and persistent data, and a NetworkPolicy that protects them.
#
#   orchestr8 apply -f docs/examples/stateful.yaml
#   orchestr8 rollout status statefulset/notes
#   orchestr8 get pvc                     # one claim per replica, kept when its pod is deleted
#   orchestr8 exec notes-0 -- sh -c 'echo hello >/data/note'
#   orchestr8 delete pod notes-0          # the replacement runs on the same node and still has the note
#
# Other pods reach them as notes-0.notes and notes-1.notes. See web.yaml for the image.
apiVersion: v1
kind: Service
metadata:
  name: notes
spec:
  clusterIP: None
  selector:
    app: notes
  ports:
    - name: http
      port: 8080
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: notes
spec:
  replicas: 2
  serviceName: notes
  selector:
    matchLabels:
      app: notes
  template:
    metadata:
      labels:
        app: notes
    spec:
      terminationGracePeriodSeconds: 2
      containers:
        - name: web
          image: registry.lab:5000/web:1
          ports:
            - name: http
              containerPort: 8080
          readinessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 1
          volumeMounts:
            - name: data
              mountPath: /data
          resources:
            requests:
              cpu: 20m
              memory: 16Mi
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 16Mi
---
# Only pods with the label notes-reader: "yes" reach them.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: notes
spec:
  podSelector:
    matchLabels:
      app: notes
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              notes-reader: "yes"
      ports:
        - port: http
