"""A Django application with PostgreSQL, in good and bad versions."""
