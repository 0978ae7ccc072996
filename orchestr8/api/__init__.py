"""The Kubernetes object model: every kind with its defaults, validation and table columns. kinds.py lists them."""
