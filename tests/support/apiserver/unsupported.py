"""A node of a given version and hardened cluster settings, for tests of unsupported fields."""

from __future__ import annotations

from typing import Any

from orchestr8.api.encoding import codec


def node(version: str) -> Any:
    status = {"nodeInfo": {"kubeletVersion": version}}
    return codec.from_builtins("Node", {"metadata": {"name": "w1"}, "status": status})


HARDENED = {"metadata": {"name": "cluster"}, "spec": {"security": {"defaults": "hardened"}}}
