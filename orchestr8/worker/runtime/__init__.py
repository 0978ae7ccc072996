"""The container runtime interface (base.py) and its implementation with Podman."""
