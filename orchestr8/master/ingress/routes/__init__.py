"""The route model: how external requests reach Services. Ingress and Gateway API both translate into it."""
