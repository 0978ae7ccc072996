"""Benchmark of the memory and CPU usage of every master and worker, with a few pods running and no requests.

Memory is measured as PSS, as it was for the compared systems, so shared pages count only once. A worker is reported
with its Podman service, which is its child process, both shortly after its pods have started and once it is idle.
`make bench-peers ONLY=idle` reports the memory that each daemon would use on a host of its own.
"""

from __future__ import annotations

import time
from typing import Any

from tests.bench import bare
from tests.bench.client import Requests, Way, watching
from tests.bench.figures import Figure, Series
from tests.bench.machine import children, command_line, cpu_percent, memory_mb
from tests.bench.objects import DEPLOYMENTS, PODS, deployment
from tests.bench.pods import remove_deployment, until_running
from tests.cluster.api import until
from tests.cluster.cluster import Cluster

CPU_TARGET_PERCENT = 0.5
WORKER_CPU_TARGET_PERCENT = 0.4
_PODS = 4
_SETTLE_SECONDS = 10.0


def measure(cluster: Cluster, way: Way, seconds: float, beside: dict[str, Series]) -> list[Figure]:
    with Requests(way, way.servers[0]) as ask, watching(way, way.servers[0], PODS) as watch:
        ask("POST", DEPLOYMENTS, deployment("idle", _PODS))
        until_running(watch, _PODS)
    leader = cluster.leader()
    time.sleep(_SETTLE_SECONDS)  # let startup work finish, with no client connected
    roles = {name: process.inner_pid for name, process in cluster.processes.items()}
    after_work = [_with_service_mb(pid) for name, pid in roles.items() if name.endswith("-worker")]
    until(
        "Podman's services have exited",
        lambda: [podman_service(pid) for pid in roles.values()],
        holds=lambda services: not any(services),
        seconds=180,
    )
    cpu = cpu_percent(roles, seconds)  # this includes a service that starts and exits meanwhile
    memory = {name: memory_mb(pid) for name, pid in roles.items()}
    with_podman = [_with_service_mb(pid) for name, pid in roles.items() if name.endswith("-worker")]
    with Requests(way, way.servers[0]) as ask:
        remove_deployment(ask, way, "idle", _PODS)
        bare.wait_until_idle(cluster.workers)

    masters = [name for name in roles if name.endswith("-master")]
    workers = [name for name in roles if name.endswith("-worker")]
    leading = f"{leader}-master"
    followers = [name for name in masters if name != leading]

    details = {
        "rss_mb": {name: round(each["rss"], 1) for name, each in memory.items()},
        "pss_mb": {name: round(each["pss"], 1) for name, each in memory.items()},
        "leader": leading,
        "pods": _PODS,
    }
    etcd_memory, etcd_cpu = beside.get("memory"), beside.get("cpu")
    swarm_memory, swarm_cpu = "Docker Swarm manager 64-73 MiB, worker 54-56 MiB", "Docker Swarm 0.3-0.8 %"
    worst: dict[str, Any] = {"judged": "max"}
    return [
        Figure(
            "idle master, PSS (each)",
            "MB",
            [memory[name]["pss"] for name in masters],
            peer=etcd_memory,
            published=swarm_memory,
            details=details,
            **worst,
        ),
        Figure(
            "worker shortly after starting pods, PSS (each), with its Podman service",
            "MB",
            after_work,
            published=swarm_memory,
            **worst,
        ),
        Figure(
            "idle worker, PSS (each), with its Podman service",
            "MB",
            with_podman,
            published=swarm_memory,
            **worst,
        ),
        Figure(
            f"idle leader, CPU over {seconds:g} s",
            "%",
            [cpu[leading]],
            target=CPU_TARGET_PERCENT,
            peer=etcd_cpu,
            published=swarm_cpu,
            **worst,
        ),
        Figure(
            f"idle follower, CPU over {seconds:g} s (each)",
            "%",
            [cpu[name] for name in followers],
            target=CPU_TARGET_PERCENT,
            peer=etcd_cpu,
            published=swarm_cpu,
            **worst,
        ),
        Figure(
            "idle worker, CPU (each), with its Podman service",
            "%",
            [cpu[name] for name in workers],
            target=WORKER_CPU_TARGET_PERCENT,
            published=swarm_cpu,
            details={name: round(value, 3) for name, value in cpu.items()},
            **worst,
        ),
    ]


def _with_service_mb(worker_pid: int) -> float:
    return sum(memory_mb(pid)["pss"] for pid in (worker_pid, podman_service(worker_pid)) if pid)


def podman_service(worker_pid: int) -> int | None:
    for pid in children(worker_pid):
        if "service" in command_line(pid):
            return pid
    return None
