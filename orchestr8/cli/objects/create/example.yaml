# Three web servers behind one address. Edit this file and apply it again to update them.
#
#   orchestr8 apply -f web.yaml --wait
#   orchestr8 get pods -o wide
#   curl http://$(hostname -I | cut -d' ' -f1):30080/     # on a node; from elsewhere, use any node's address
#   orchestr8 delete -f web.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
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
      containers:
        - name: web
          # Each node builds this image locally. Other images are pulled from a registry, for example:
          # image: docker.io/library/nginx:1.29 (without imagePullPolicy, and with containerPort: 80)
          image: localhost/orchestr8-example:1
          imagePullPolicy: Never
          ports:
            - name: http
              containerPort: 8080
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          # A pod receives traffic only while this probe succeeds.
          readinessProbe:
            httpGet:
              path: /
              port: http
            periodSeconds: 2
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  type: NodePort
  selector:
    app: web
  ports:
    - name: http
      port: 80
      targetPort: http
      nodePort: 30080
