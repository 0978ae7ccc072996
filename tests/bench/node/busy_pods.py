"""Benchmark of the ingress proxy's and the node DNS's latency beside a pod that requests and uses all free CPUs.

Rounds with and without that pod alternate. The proxy answers its own readiness path, so that no other pod is involved,
and DNS is queried from a pod's network namespace. Requests are 10 ms apart, so that each has to wake the server.
"""

from __future__ import annotations

import json
import os
import socket
import statistics
import sys
import time
from collections.abc import Callable

import dns.message

from orchestr8.api.cluster.ingress_settings import READY_PATH
from orchestr8.worker.dns.base import ADDRESS, PORT
from tests.bench.figures import Figure, Series
from tests.cluster import containers
from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.asking import ask
from tests.cluster.ingress.conftest import ingress_enabled
from tests.cluster.manifests import container, pod
from tests.cluster.space import space

_LOOPS_PER_CPU = 4
_ROUND_SECONDS = 5.0
_PAUSE_SECONDS = 0.01


def measure(cluster: Cluster, repetitions: int) -> list[Figure]:
    (worker,) = cluster.workers
    cpus = os.cpu_count() or 1
    loops = f"for i in $(seq {_LOOPS_PER_CPU * cpus}); do while :; do :; done & done; trap 'exit 0' TERM; wait"
    busy = pod("busy", container(loops, resources={"requests": {"cpu": f"{900 * cpus}m"}}))
    rounds: dict[str, list[dict[str, float]]] = {"idle": [], "busy": []}
    with ingress_enabled(cluster), space(cluster.api, "busy-pods") as here:
        here.create(pod("client"))
        network = containers.enter_network(here.pod_when("client", "runs", is_live)["metadata"]["uid"])
        # The client stands for a visitor's machine, so it must not wait for a CPU itself.
        client = [*network, "nice", "-n", "-20", sys.executable, "-m", __name__, worker.ip]
        for _ in range(repetitions):
            rounds["idle"].append(json.loads(worker.run(client).stdout))
            here.create(busy)
            here.pod_when("busy", "runs", is_live)
            rounds["busy"].append(json.loads(worker.run(client).stdout))
            here.delete("Pod", "busy")
            until("the busy pod is gone", lambda: here.pods("busy"), holds=lambda pods: not pods)

    def figure(key: str) -> Figure:
        idle = Series("idle node", [each[key] for each in rounds["idle"]])
        return Figure(f"{key}, beside a busy pod", "ms", [each[key] for each in rounds["busy"]], peer=idle)

    return [figure(key) for key in rounds["idle"][0]]


def _latencies(server: str, request: Callable[[], None]) -> dict[str, float]:
    taken: list[float] = []
    deadline = time.monotonic() + _ROUND_SECONDS
    while len(taken) < 2 or time.monotonic() < deadline:
        time.sleep(_PAUSE_SECONDS)
        started = time.perf_counter()
        request()
        taken.append(1e3 * (time.perf_counter() - started))
    cuts = statistics.quantiles(taken, n=100, method="inclusive")
    return {f"{server} latency, median": cuts[49], f"{server} latency, p99": cuts[98]}


def _run_client(proxy: str) -> None:
    question = dns.message.make_query("kubernetes.default.svc.cluster.local", "A").to_wire()

    def ask_proxy() -> None:
        assert ask(proxy, proxy, READY_PATH)[0] == 200

    def ask_dns() -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.settimeout(10)
            sock.sendto(question, (ADDRESS, PORT))
            assert dns.message.from_wire(sock.recv(4096)).answer

    print(json.dumps(_latencies("proxy", ask_proxy) | _latencies("DNS", ask_dns)))


if __name__ == "__main__":
    _run_client(sys.argv[1])
