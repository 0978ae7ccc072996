"""Admission control: default and validate an object, and run webhooks and policies, before it is stored.

| file | purpose |
|---|---|
| chain.py | the admission steps and their order; read this first |
| context.py | inputs and results of the steps |
| builtin.py | built-in defaulting and validation |
| hooks/ | admission webhooks and policies |
| preconditions.py | matching the body against the URL; server-owned fields |
| checks.py | rejecting valid objects based on the cluster state or the user; add such rules here |
| escalation.py | preventing privilege escalation through RBAC objects |
| certificates.py | who may request, approve and sign certificates |
| managed_fields.py | updating field managers after a write |
| controller_pods.py | admission of pods created by the built-in controllers |
| cluster_settings.py | POST and DELETE on the ClusterSettings |
"""
