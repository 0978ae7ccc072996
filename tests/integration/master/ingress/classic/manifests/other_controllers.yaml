apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: nginx}
spec: {controller: orchestr8.io/ingress}
---
apiVersion: v1
kind: Service
metadata: {name: stable}
spec: {selector: {app: stable}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Secret
metadata: {name: users}
stringData: {auth: 'jo:$apr1$example1$ivrRDcD0NQv9lG/cu51Xs0'}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: one
  annotations:
    ingress.kubernetes.io/whitelist-source-range: "192.0.2.0/24"
spec:
  ingressClassName: nginx
  rules:
  - host: one.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: stable, port: {number: 80}}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: two
  annotations:
    haproxy.org/auth-type: "basic-auth"
    haproxy.org/auth-secret: "users"
spec:
  ingressClassName: nginx
  rules:
  - host: two.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: stable, port: {number: 80}}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: three
  annotations:
    traefik.ingress.kubernetes.io/router.middlewares: "default-login@kubernetescrd"
spec:
  ingressClassName: nginx
  rules:
  - host: three.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: stable, port: {number: 80}}}}
