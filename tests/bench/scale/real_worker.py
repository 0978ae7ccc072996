"""Measures the one real worker in a simulated cluster, which has rules for all Services and routes to all nodes."""

from __future__ import annotations

import socket
import time

from tests.bench import machine
from tests.bench.client import MERGE, Requests, TooLate
from tests.bench.figures import Figure
from tests.cluster.lab.inside import entered

_SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
_CHANGES = 10
_PAUSE_SECONDS = 3  # lets the change reach the other nodes
_LONGEST_SECONDS = 60


def measure(system):
    """Switch a Service between two ports, and time the first connection from the worker's host to the new one."""
    cluster = system.cluster
    (worker,), pid = cluster.workers, cluster.processes["w1-worker"].inner_pid
    seconds = []
    with Requests(system.way, system.way.servers[0]) as ask, entered(worker.netns):
        service = {"metadata": {"generateName": "switched-"}, "spec": {"ports": [{"port": 80}]}}
        service = ask("POST", "/api/v1/namespaces/default/services", service)
        name = service["metadata"]["name"]
        metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
        ask("POST", _SLICES, {"metadata": metadata, "addressType": "IPv4", "endpoints": [{"addresses": [worker.ip]}]})
        for _ in range(_CHANGES):
            time.sleep(_PAUSE_SECONDS)
            with socket.create_server((worker.ip, 0)) as backend:
                started = time.monotonic()
                ask("PATCH", f"{_SLICES}/{name}", {"ports": [{"port": backend.getsockname()[1]}]}, MERGE)
                _wait_until_connects(service["spec"]["clusterIP"])
                seconds.append(time.monotonic() - started)
    idle = machine.cpu_percent({"worker": pid}, 20)["worker"]
    return [
        Figure("real worker: change of endpoints to loaded rules", "s", seconds),
        Figure("real worker: peak memory, RSS", "MB", [machine.peak_memory_mb(pid)]),
        Figure("real worker: CPU when idle", "%", [idle]),
    ]


def _wait_until_connects(address):
    deadline = time.monotonic() + _LONGEST_SECONDS
    while time.monotonic() < deadline:
        with socket.socket() as client:
            client.settimeout(0.05)
            if client.connect_ex((address, 80)) == 0:
                return
        time.sleep(0.005)
    raise TooLate(f"the worker did not load the rules for {address}")
