"""Custom resources: the definitions of user-defined kinds, and the processing of their objects. Pure."""
