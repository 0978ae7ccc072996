"""Hardened cluster settings, for tests of unsupported fields."""

from __future__ import annotations

HARDENED = {"metadata": {"name": "cluster"}, "spec": {"security": {"defaults": "hardened"}}}
