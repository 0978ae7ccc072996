"""Read Compose files as Docker Compose does, and convert them to Kubernetes objects (docs/reference/compose.md).

``project.py`` reads, and is the only part that touches files. ``convert.py`` converts, and is pure.
"""
