"""Controllers that maintain the default objects, roles and API groups of a cluster."""
