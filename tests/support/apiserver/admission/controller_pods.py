"""Helpers that test_controller_pods.py shares with other tests."""

from __future__ import annotations

import trio

PODS = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}


class Beating:
    def last_seen(self, node: str) -> float:
        return trio.current_time()
