"""Builders of Ingresses and backends, and helpers that query a cluster's ingress proxies."""

from __future__ import annotations

import datetime as dt
from typing import Any

from orchestr8.pki import ca
from tests.cluster.api import Api, until
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.asking import ask
from tests.cluster.ingress.conftest import PROXIES
from tests.cluster.manifests import deployment, service

STATUS = "/orchestr8/v1/status"
AUTHORITY = ca.create(dt.datetime.now(dt.UTC))


def ingress(name: str, *rules: tuple[str, str, str], **spec: Any) -> dict[str, Any]:
    """Return an Ingress. Each rule is (host, path prefix, Service name)."""
    ingress_rules = [
        {
            "host": host,
            "http": {
                "paths": [
                    {
                        "path": path,
                        "pathType": "Prefix",
                        "backend": {"service": {"name": target, "port": {"name": "http"}}},
                    }
                ]
            },
        }
        for host, path, target in rules
    ]
    meta = {"name": name}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": meta,
        "spec": {"rules": ingress_rules, **spec},
    }


def web(name: str, replicas: int = 1) -> tuple[dict[str, Any], dict[str, Any]]:
    return deployment(name, replicas=replicas), service(name, {"name": "http", "port": 80, "targetPort": 8080})


def wait_for_response(address: str, host: str, path: str = "/", *, status: int = 200, trust: str = "") -> str:
    def request() -> tuple[int, str]:
        try:
            return ask(address, host, path, trust=trust)
        except OSError as error:
            return 0, repr(error)

    answer = until(f"{host}{path} returns {status} at {address}", request, holds=lambda seen: seen[0] == status)
    return answer[1]


def proxy_on(cluster: Cluster, node: str) -> dict[str, Any]:
    """Return the container status of a node's proxy, or {} if it has none yet."""
    pods = [pod for pod in cluster.api.items(PROXIES) if pod["spec"]["nodeName"] == node]
    return next((each for pod in pods for each in pod["status"].get("containerStatuses", ())), {})


def without_haproxy(api: Api) -> list[str]:
    problems = api.get(STATUS)["problems"]
    return sorted(each["hurts"] for each in problems if each["reason"] == "HAProxyMissing")
