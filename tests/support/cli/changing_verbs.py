"""A sample Deployment for tests of commands that modify objects."""

from __future__ import annotations

from typing import Any

from tests.support.apiserver.samples import deployment


def web() -> dict[str, Any]:
    document = deployment()
    spec = document["spec"]["template"]["spec"]
    spec["initContainers"] = [{"name": "first", "image": "first:1"}]
    spec["containers"] = [{"name": "main", "image": "web:1", "env": [{"name": "A", "value": "1"}]}]
    return document
