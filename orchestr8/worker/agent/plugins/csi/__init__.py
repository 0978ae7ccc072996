"""Mounts pods' volumes through CSI drivers. docs/development/design/pods.md explains the design."""
