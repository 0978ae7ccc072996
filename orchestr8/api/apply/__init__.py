"""Field ownership and server-side apply. Pure: works on plain JSON values and shapes, not on model classes.

| file | contents |
|---|---|
| managers.py | how a write changes ``metadata.managedFields`` (read this first) |
| updates.py | which parts of an object are managed, and who owns them after an update |
| merge.py | merging an applied configuration into an object, and pruning dropped fields |
| last_applied.py | migration from client-side apply |
| layout.py | splitting a value into separately owned parts, and comparing two values |
| field_sets.py | field sets in Kubernetes' FieldsV1 format, and set operations |

Sources: Kubernetes, "Server-Side Apply", and the API reference of ManagedFieldsEntry. Design:
docs/development/design/server-side-apply.md.
"""
