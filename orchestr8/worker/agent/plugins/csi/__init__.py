"""Mounts pods' volumes through CSI drivers. docs/development/design/plugins.md explains the design."""
