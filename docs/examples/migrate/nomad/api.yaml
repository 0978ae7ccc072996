# The equivalent of api.nomad.hcl. Each comment names the Nomad setting. See ../../web.yaml for the image.
apiVersion: apps/v1
kind: Deployment                            # type = "service"
metadata:
  name: api
spec:
  replicas: 2                               # count
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}    # update.max_parallel
  selector:
    matchLabels: {app: api}
  template:                                 # group
    metadata:
      labels: {app: api}
    spec:
      terminationGracePeriodSeconds: 1      # kill_timeout
      containers:
        - name: server                      # task
          image: registry.lab:5000/web:1
          ports:
            - {name: http, containerPort: 8080}        # network.port
          env:
            - {name: LEVEL, value: info}
          readinessProbe:                   # service.check
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
          resources:
            requests: {cpu: 50m}            # cpu: 100 MHz of a 2 GHz core
            limits: {memory: 64Mi}
          volumeMounts:
            - {name: page, mountPath: /www/index.html, subPath: index.html}
      volumes:
        - name: page
          configMap: {name: api}
---
apiVersion: v1
kind: ConfigMap                             # template
metadata:
  name: api
data:
  index.html: |
    <h1>API</h1>
---
apiVersion: v1
kind: Service                               # service: other pods use http://api
metadata:
  name: api
spec:
  selector: {app: api}
  ports:
    - {name: http, port: 80, targetPort: http}
