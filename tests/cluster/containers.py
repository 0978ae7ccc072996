"""Inspect a worker's containers through Podman and the kernel, independently of our code."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.cluster.lab import Host


@dataclass(frozen=True)
class Container:
    """A running container. It includes ``pid`` and ``started_at`` (Unix time), so a restart compares unequal."""

    id: str
    pod_uid: str
    name: str
    pid: int
    started_at: int


def running(host: Host, pod: dict[str, Any] | None = None) -> set[Container]:
    """Return the running containers of one pod or of all pods, excluding infra containers."""
    label = "io.orchestr8.pod.uid" if pod is None else f"io.orchestr8.pod.uid={pod['metadata']['uid']}"
    listed = host.run(["podman", "ps", "--format", "json", "--filter", f"label={label}"]).stdout
    return {
        Container(
            id=container["Id"],
            pod_uid=container["Labels"]["io.orchestr8.pod.uid"],
            name=container["Labels"]["io.orchestr8.container.name"],
            pid=int(container["Pid"]),
            started_at=int(container["StartedAt"]),
        )
        for container in json.loads(listed)
        if not container["IsInfra"]
    }


def only(host: Host, pod: dict[str, Any]) -> Container:
    """Return the pod's only container."""
    (container,) = running(host, pod)
    return container


def enter_network(pod_uid: str) -> tuple[str, ...]:
    """Return the prefix that runs a command in the network namespace of a pod without an infra container."""
    return "nsenter", f"--net=/run/orchestr8/worker/sandboxes/{pod_uid}/net"


def kill(host: Host, container: Container) -> None:
    """Send SIGKILL to the container's main process."""
    host.run(["kill", "-9", str(container.pid)])


def memory_limit(host: Host, container: Container) -> int:
    """Return the limit in bytes, as the kernel enforces it."""
    return int(_control(host, container, "memory", "memory.limit_in_bytes", "memory.max"))


def cpu_limit(host: Host, container: Container) -> float:
    """Return the limit in CPUs, as the kernel enforces it, assuming the default period of 0.1 s."""
    return int(_control(host, container, "cpu", "cpu.cfs_quota_us", "cpu.max").split()[0]) / 100_000


def cpu_weight(host: Host, container: Container) -> int:
    """Return the container's shares or weight, which can only be compared with another container's."""
    return int(_control(host, container, "cpu", "cpu.shares", "cpu.weight"))


def _control(host: Host, container: Container, v1_controller: str, v1_name: str, v2_name: str) -> str:
    for line in host.run(["cat", f"/proc/{container.pid}/cgroup"]).stdout.splitlines():
        number, controllers, path = line.split(":", 2)
        if v1_controller in controllers.split(","):
            return host.run(["cat", f"/sys/fs/cgroup/{controllers}{path}/{v1_name}"]).stdout
        if number == "0" and Path("/sys/fs/cgroup/cgroup.controllers").exists():
            return host.run(["cat", f"/sys/fs/cgroup{path}/{v2_name}"]).stdout
    raise AssertionError(f"{container.name} is in no control group for {v1_controller}")


def podman_events(host: Host) -> list[dict[str, Any]]:
    """Return Podman's container events, oldest first.

    Each event has a ``Status`` (start, died, remove ...), ``timeNano`` and ``Attributes``.
    """
    result = host.run(["podman", "events", "--stream=false", "--since=1h", "--format=json", "--filter=type=container"])
    return [json.loads(line) for line in result.stdout.splitlines()]


def podman_service_pid(host: Host) -> int:
    """Return the pid as seen from outside the host, first starting the service if the node is idle.

    A child has the service's command line until it calls exec, and a killed worker's older service may still run.
    """
    host.run(["curl", "-sSf", "--unix-socket", "/run/orchestr8/worker/podman.sock", "http://podman/_ping"])
    parents, started = {}, {}
    for pid in host.processes():
        try:
            words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
            if words[0].endswith(b"podman") and b"service" in words:
                fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
                parents[pid], started[pid] = int(fields[1]), int(fields[19])
        except (FileNotFoundError, ProcessLookupError):
            continue  # the process has just exited
    services = [pid for pid, parent in parents.items() if parent not in parents]
    assert services, f"{host.name}: podman's service does not run"
    return max(services, key=started.__getitem__)
