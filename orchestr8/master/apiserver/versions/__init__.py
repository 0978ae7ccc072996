"""API versioning: convert objects between their storage version and the version that a client uses."""
