"""The path and a builder of APIService objects."""

from __future__ import annotations

from typing import Any

SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"


def api_service(group: str = "a.example", version: str = "v1", name: str = "", **spec: Any) -> dict[str, Any]:
    usual = {"service": {"name": "web", "namespace": "default"}, "groupPriorityMinimum": 100, "versionPriority": 10}
    return {
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": {"name": name or f"{version}.{group}"},
        "spec": {"group": group, "version": version, **usual, **spec},
    }
