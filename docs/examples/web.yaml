# Three HTTP servers behind one address.
#
#   orchestr8 apply -f docs/examples/web.yaml
#   orchestr8 rollout status deployment/web
#   orchestr8 get pods -o wide
#   orchestr8 get service web          # then, on any worker:  curl http://CLUSTER-IP/cgi-bin/who
#
# The image comes from the registry that `make demo` runs. Without a registry, build it on each worker with
# `docs/examples/build-web-image.sh`. You can also use any image that serves HTTP, such as docker.io/library/nginx:1.29,
# if you adjust the port and path below.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels:
    app: web
spec:
  replicas: 3
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
    spec:
      terminationGracePeriodSeconds: 2
      containers:
        - name: web
          image: registry.lab:5000/web:1
          ports:
            - name: http
              containerPort: 8080
          # A pod receives traffic only while this probe succeeds.
          readinessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 1
          # A terminating pod leaves the Service first. This gives requests in flight a second to arrive.
          lifecycle:
            preStop:
              exec:
                command: ["sleep", "1"]
          resources:
            requests:
              cpu: 50m
              memory: 16Mi
            limits:
              memory: 64Mi
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector:
    app: web
  ports:
    - name: http
      port: 80
      targetPort: http
