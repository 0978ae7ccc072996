"""Helpers that inspect booted systems: cluster members, pods, and anything that orchestr8 left on a host."""

from __future__ import annotations

import json
from typing import Any

from tests.cluster.lab import HostProcess
from tests.install.machine import Machine

CONFIG_MAP = '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"%s"},"data":{"a":"b"}}'
# A running master renames and deletes files while `find` lists them.
FIND_FOREIGN_FILES = "find /var/lib/orchestr8/master -ignore_readdir_race ! -user orchestr8"


def status(host: Machine, *options: str) -> dict[str, Any]:
    answer: dict[str, Any] = json.loads(host.text("orchestr8", "status", "-o", "json", *options))
    return answer


def haproxy_service(host: Machine) -> tuple[str, str]:
    """Return whether Debian's own HAProxy service is enabled, and whether it is active."""
    shown = host.shown("haproxy", "UnitFileState", "ActiveState")
    return shown["UnitFileState"], shown["ActiveState"]


def wait_for_leader(host: Machine, *, other_than: str | None = None) -> str:
    """Return the leader's name. A master that is starting or in an election reports none for a while."""
    leader = None

    def is_elected() -> bool:
        nonlocal leader
        leader = status(host)["leader"]
        return leader not in (None, other_than)

    host.wait_for("a leader is elected", is_elected)
    return str(leader)


def members(host: Machine, *options: str) -> tuple[str, str]:
    """Return the masters and the nodes, with "?" after any that is disconnected, a learner or not ready."""
    answer = status(host, *options)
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
    commands = (
        *("nft list tables", "ip -o link show type veth", "ip -o link show type vxlan", "ip -o address show dev lo"),
        *("ip rule", "ip route show table all", "podman pod ls -q", "podman images -q", "getent passwd orchestr8"),
        "ls -A /root/.kube 2>&1",
        "find /etc /root /run /usr/local /var/cache /var/lib -name '*orchestr8*' -not -path '*/containers/storage/*'",
    )
    return set(host.type("; ".join([*commands, "true"])).splitlines())


def allow_plain_text(master: Machine) -> HostProcess:
    """Turn encryption off as soon as the master answers, because the machines' kernel may lack WireGuard."""
    patch = """orchestr8 patch clustersettings cluster --type merge -p '{"spec":{"network":{"encrypt":"none"}}}'"""
    return master.begin(f"for _ in $(seq 3000); do {patch} >/dev/null 2>&1 && exit; sleep 0.2; done; exit 1")
