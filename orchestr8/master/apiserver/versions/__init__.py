"""API versioning: convert objects between their storage version and the version that a client uses.

| file | purpose |
|---|---|
| catalog.py | the kinds that are served |
| conversion.py | calling conversion webhooks, and sharing their results between watches |
| local_conversion.py | converting objects and requests without a webhook |
"""
