"""Builders for the objects that tests create, so that each takes one line where it is used."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from tests.cluster.lab.registry import BUSYBOX, WEB

FOR_EVER = "trap 'exit 0' TERM; while true; do sleep 3600 & wait; done"
# Keep the pod bound to its node while the node is down.
STAYS = [
    {"key": f"node.kubernetes.io/{taint}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 600}
    for taint in ("not-ready", "unreachable")
]
_QUICK = {"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 1}
# Keep serving in-flight requests while a terminating pod is removed from the Service.
_LAST_REQUESTS = {"preStop": {"exec": {"command": ["sleep", "1"]}}}


def container(script: str = FOR_EVER, *, name: str = "main", **fields: Any) -> dict[str, Any]:
    """Return a busybox container that runs ``script``."""
    return {"name": name, "image": BUSYBOX, "command": ["sh", "-c", script], **fields}


def web_container(image: str = WEB, **fields: Any) -> dict[str, Any]:
    """Return an HTTP server on port 8080 with a readiness probe. See lab/images.py for its pages."""
    return {"name": "web", "image": image, "readinessProbe": _QUICK, "lifecycle": _LAST_REQUESTS, **fields}


def pod(name: str, *containers: dict[str, Any], **spec: Any) -> dict[str, Any]:
    """Return a pod. Its default container runs forever."""
    labels = {"app": name}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": labels},
        "spec": {"containers": list(containers or [container()]), "terminationGracePeriodSeconds": 2, **spec},
    }


def deployment(name: str, *, replicas: int, containers: Sequence[dict[str, Any]] = (), **spec: Any) -> dict[str, Any]:
    """Return a Deployment whose default container is an HTTP server. ``spec`` extends the pod spec."""
    labels = {"app": name}
    pod_spec = {"containers": list(containers or [web_container()]), "terminationGracePeriodSeconds": 2, **spec}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod_spec},
        },
    }


def service(name: str, *ports: dict[str, Any], **spec: Any) -> dict[str, Any]:
    """Return a Service. By default it maps port 80 to the HTTP server's port 8080."""
    wanted = list(ports or [{"port": 80, "targetPort": 8080}])
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": {"selector": {"app": name}, "ports": wanted, **spec},
    }


def config_map(name: str, **data: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


def stateful_set(name: str, *, replicas: int, **spec: Any) -> dict[str, Any]:
    """Return a StatefulSet of pods that run forever. ``spec`` extends the pod spec."""
    labels = {"app": name}
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "replicas": replicas,
            "serviceName": name,
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"containers": [container()], "terminationGracePeriodSeconds": 2, **spec},
            },
        },
    }
