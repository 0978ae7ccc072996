"""Helpers that build a Service port and extract pod names from responses."""

from __future__ import annotations

from typing import Any

from orchestr8.worker.network.base import ProxyPort
from tests.cluster.network.conftest import Pod

WEB = "10.96.0.10"


def service(*pods: Pod, **changes: Any) -> ProxyPort:
    fields = {"name": "default/web/http", "cluster_ip": WEB, "protocol": "tcp", "port": 80, **changes}
    return ProxyPort(backends=tuple(sorted(pod.backend for pod in pods)), **fields)


def names(answers: list[str]) -> set[str]:
    return {answer.split()[0] for answer in answers}
