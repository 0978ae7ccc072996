"""HAProxy support: generate its configuration from the route model, pack it into a Secret, and manage its pods."""
