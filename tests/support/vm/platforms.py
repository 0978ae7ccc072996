"""Helpers that test_platforms.py shares with other tests."""

from __future__ import annotations

PLATFORMS = {"debian12": ("bookworm", "x86_64"), "testing": ("forky", "x86_64"), "arm64": ("trixie", "aarch64")}
