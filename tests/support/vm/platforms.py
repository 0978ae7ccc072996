"""The Debian releases and architectures that the VM tests cover."""

from __future__ import annotations

PLATFORMS = {"debian12": ("bookworm", "x86_64"), "testing": ("forky", "x86_64"), "arm64": ("trixie", "aarch64")}
