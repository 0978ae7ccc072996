"""Track who manages which field, and carry out server-side apply. Pure: plain JSON values and shapes, no classes.

| file | answers |
|---|---|
| managers.py | what a write does to ``metadata.managedFields``: read this first |
| updates.py | what of an object counts, and who manages it after an update |
| applying.py | what an object becomes when somebody applies a configuration; who is in the way |
| last_applied.py | how users of client-side apply pass over |
| layout.py | of which parts a value consists that can be owned each; which of them differ between two values |
| field_sets.py | sets of fields in Kubernetes' form FieldsV1, and what is done with sets |

Source: Kubernetes, "Server-Side Apply", and the API reference of ManagedFieldsEntry.
Why so: docs/development/design/server-side-apply.md.
"""
