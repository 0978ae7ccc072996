"""Controllers that delete objects: garbage collection, namespace deletion and expiry."""
