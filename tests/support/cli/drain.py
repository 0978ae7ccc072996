"""A builder of controller-owned pods for tests of drain."""

from __future__ import annotations

from typing import Any

from tests.support.apiserver.samples import pod

NODES = "/api/v1/nodes"


def owned(name: str, kind: str, **spec: Any) -> dict[str, Any]:
    document = pod(name, nodeName="w1", **spec)
    owner = {"apiVersion": "apps/v1", "kind": kind, "name": "o", "uid": "1", "controller": True}
    document["metadata"]["ownerReferences"] = [owner]
    return document
