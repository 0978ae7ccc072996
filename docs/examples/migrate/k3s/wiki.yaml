# An unmodified manifest for k3s, with its storage class and ingress class. See ../../web.yaml for the image.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: pages
spec:
  storageClassName: local-path
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 64Mi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: wiki
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: wiki}
  template:
    metadata:
      labels: {app: wiki}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: wiki
          image: registry.lab:5000/web:1
          volumeMounts:
            - {name: pages, mountPath: /www/pages}
      volumes:
        - name: pages
          persistentVolumeClaim: {claimName: pages}
---
apiVersion: v1
kind: Service
metadata:
  name: wiki
spec:
  selector: {app: wiki}
  ports:
    - {port: 80, targetPort: 8080}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: wiki
spec:
  ingressClassName: traefik
  rules:
    - host: wiki.example.com
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: wiki, port: {number: 80}}
