"""Helpers that inspect booted systems: cluster members, pods, and anything that orchestr8 left on a host."""

from __future__ import annotations

import json
from typing import Any

from tests.install.machine import Machine

CONFIG_MAP = '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"%s"},"data":{"a":"b"}}'


def status(host: Machine) -> dict[str, Any]:
    answer: dict[str, Any] = json.loads(host.type("orchestr8 status -o json"))
    return answer


def members(host: Machine) -> tuple[str, str]:
    """Return the masters and the nodes, with "?" after any that is disconnected, a learner or not ready."""
    answer = status(host)
    masters = (each["name"] + "?" * (not each["connected"] or each["role"] == "learner") for each in answer["masters"])
    return " ".join(masters), " ".join(sorted(each["name"] + "?" * (not each["ready"]) for each in answer["nodes"]))


def ready_pods(host: Machine) -> list[str]:
    """Return the node of each ready pod."""
    pods = json.loads(host.type("orchestr8 get pods -o json"))["items"]
    ready = {"type": "Ready", "status": "True"}.items()
    return sorted(
        pod["spec"]["nodeName"]
        for pod in pods
        if any(ready <= condition.items() for condition in pod["status"].get("conditions", ()))
    )


def containers(host: Machine) -> list[str]:
    """Return the ID, PID and start time of each running container, so that a restart changes the result."""
    return sorted(host.type("podman ps --format '{{.ID}} {{.Pid}} {{.StartedAt}}'").splitlines())


def traces(host: Machine) -> set[str]:
    """List the contents of every place where orchestr8 could leave something on a host."""
    looks = (
        *("nft list tables", "ip -o link show type veth", "ip -o link show type vxlan", "ip -o address show dev lo"),
        *("ip rule", "ip route show table all", "podman pod ls -q", "podman images -q", "getent passwd orchestr8"),
        "ls -A /root/.kube 2>&1",
        "find /etc /root /run /usr/local /var/cache /var/lib -name '*orchestr8*' -not -path '*/containers/storage/*'",
    )
    return set(host.type("; ".join([*looks, "true"])).splitlines())
