"""The Kubernetes API server of a master.

| file | purpose |
|---|---|
| handler.py | the steps of handling a request; read this first |
| server.py, transport/ | turning connections into requests; per-client limits |
| authentication.py, authorization.py | identifying the client and checking its permissions |
| fairness/ | scheduling requests fairly between clients |
| routes.py, paths.py, discovery.py | routing and discovery |
| verbs/ | the implementation of each verb |
| admission/ | defaulting, validation and webhooks before an object is stored |
| aggregation/ | forwarding to aggregated API servers |
| versions/ | converting objects between API versions |
| formats/ | YAML and protobuf bodies; table and metadata-only responses |
| statuses.py | mapping errors to HTTP status codes and reasons |
| stale.py | stale reads |
| deadline.py | request timeouts |
| pod_connections.py, webhook_client.py | connections from a master to pods and webhooks |
| messages.py, deps.py | request and response types; the API server's dependencies |
"""
