"""Helpers for tests of Ingresses in several namespaces."""

from __future__ import annotations

from typing import Any

from orchestr8.master.ingress.classic import routing
from orchestr8.store.view import View


def of(namespace: str, manifest: dict[str, Any]) -> dict[str, Any]:
    return {**manifest, "metadata": {**manifest["metadata"], "namespace": namespace}}


def plain_host(view: View, host: str) -> Any:
    listeners = routing.ingress_routes(view).listeners
    return next(each for each in listeners if (each.protocol, each.host.name) == ("HTTP", host)).virtual_hosts[0]
