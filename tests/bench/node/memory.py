"""Benchmark of worker memory with 0, 50 and 110 pods: the worker, its Podman service, conmon and catatonit.

Memory is measured as PSS, so shared pages count only once. The pods' own processes are excluded.
"""

from __future__ import annotations

from tests.bench import bare
from tests.bench.client import Requests, Way, watching
from tests.bench.figures import Figure
from tests.bench.idle import podman_service
from tests.bench.machine import command_line, memory_mb
from tests.bench.objects import DEPLOYMENTS, PODS, deployment
from tests.bench.pods import remove_deployment, until_running
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host

COUNTS = (0, 50, 110)
_KEEPERS = ("conmon", "catatonit")


def measure(cluster: Cluster, way: Way) -> list[Figure]:
    server, (worker,) = way.servers[0], cluster.workers
    figures: list[Figure] = []
    with Requests(way, server) as ask:
        for count in COUNTS:
            name = f"memory-{count}"
            if count:
                with watching(way, server, PODS) as watch:
                    ask("POST", DEPLOYMENTS, deployment(name, count, nodeName=worker.name))
                    until_running(watch, count, 300)
            pid = cluster.processes[f"{worker.name}-worker"].inner_pid
            service = podman_service(pid)
            details = {
                "podman_service_mb": round(memory_mb(service)["pss"], 1) if service is not None else None,
                "keepers_mb": round(_keepers_mb(worker), 1),
            }
            figures.append(Figure(f"worker with {count} pods, PSS", "MB", [memory_mb(pid)["pss"]], details=details))
            if count:
                remove_deployment(ask, way, name, count, 300)
                bare.wait_until_idle(cluster.workers)
    return figures


def _keepers_mb(worker: Host) -> float:
    """Return the total PSS of each container's conmon and any infra container's catatonit."""
    total = 0.0
    for pid in worker.processes():
        words = command_line(pid)
        if words and words[0].rpartition("/")[2].removesuffix("-").startswith(_KEEPERS):
            total += memory_mb(pid)["pss"]
    return total
