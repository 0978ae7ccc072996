"""Field ownership and server-side apply. Pure: works on plain JSON values and shapes, not on model classes.

Start at managers.py, which describes how a write changes ``metadata.managedFields``.

Sources: Kubernetes, "Server-Side Apply", and the API reference of ManagedFieldsEntry. Design:
docs/development/design/api-server.md.
"""
