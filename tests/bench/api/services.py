"""Benchmark of the leader's CPU time per new Service, including controllers, with few and many existing Services."""

from __future__ import annotations

from tests.bench.client import Requests, Way
from tests.bench.figures import Figure, Series
from tests.bench.machine import own_cpu_seconds
from tests.cluster.cluster import API_PORT, Cluster

_SERVICES = "/api/v1/namespaces/default/services"
_FEW, _MANY, _ROUNDS, _IN_ROUND = 50, 500, 5, 10


def measure(cluster: Cluster, way: Way) -> list[Figure]:
    leader = cluster.lab[cluster.leader()]
    pid = cluster.processes[f"{leader.name}-master"].inner_pid
    costs: dict[int, list[float]] = {_FEW: [], _MANY: []}
    with Requests(way, f"https://{leader.ip}:{API_PORT}", timeout_seconds=60) as ask:

        def create(names: list[str]) -> None:
            for name in names:
                spec = {"type": "NodePort", "selector": {"app": name}, "ports": [{"port": 80}]}
                ask("POST", _SERVICES, {"metadata": {"name": name}, "spec": spec})

        there = 0
        for others, found in costs.items():
            create([f"other-{number}" for number in range(there, others)])
            there = others + _ROUNDS * _IN_ROUND
            for round_ in range(_ROUNDS):
                before = own_cpu_seconds(pid)
                create([f"new-{others}-{round_}-{number}" for number in range(_IN_ROUND)])
                found.append(1000 * (own_cpu_seconds(pid) - before) / _IN_ROUND)
    few = Series(f"beside {_FEW}", costs[_FEW])
    return [Figure(f"a new Service beside {_MANY} others: processor time", "ms", costs[_MANY], beside=[few])]
