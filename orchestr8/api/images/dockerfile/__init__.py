"""Reads a Dockerfile as Docker's BuildKit does, and rewrites it for Podman (docs/development/design/images.md)."""

from orchestr8.api.images.dockerfile.model import Dockerfile
from orchestr8.api.images.dockerfile.plan import local_name

__all__ = ["Dockerfile", "local_name"]
