"""The routes for databases, and the PostgreSQL major upgrade. applications/databases/ has the objects and scripts."""
