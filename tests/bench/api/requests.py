"""Maximum request throughput of the leader, measured by wrk with 1 and 32 connections."""

from __future__ import annotations

from tests.bench import wrk
from tests.bench.figures import Figure, Series
from tests.bench.objects import PODS
from tests.bench.writes import token
from tests.cluster.cluster import API_PORT, Cluster

_CLIENTS = (1, 32)
_NEW = '{"metadata":{"name":"@"},"spec":{"schedulerName":"nobody","containers":[{"name":"c","image":"i:1"}]}}'
_OTHER_PODS = "/api/v1/namespaces/kube-public/pods"  # another namespace, so that the lists do not grow
_LABELS = '{"metadata":{"labels":{"changed":"#"}}}'


def measure(cluster: Cluster, seconds: float) -> list[Figure]:
    """Measure each kind of request, with GET /livez as a baseline that reads no objects."""
    leader = cluster.leader()
    url = next(f"https://{host.ip}:{API_PORT}" for host in cluster.masters if host.name == leader)
    bearer = (("Authorization", f"Bearer {token(cluster)}"),)
    json = (*bearer, ("Content-Type", "application/json"))
    merge = (*bearer, ("Content-Type", "application/merge-patch+json"))
    figures = []
    for clients in _CLIENTS:
        bare = wrk.run(cluster.lab, wrk.Load(url, "GET", "/livez", "", bearer), clients, seconds)
        loads = {
            "get": wrk.Load(url, "GET", f"{PODS}/there-0@", "", bearer),
            "list of 500 pods": wrk.Load(url, "GET", f"{PODS}?limit=500", "", bearer),
            "list of 5,000 pods": wrk.Load(url, "GET", f"{PODS}?resourceVersion=0", "", bearer),
            # Use unique names, because duplicates are rejected and not counted.
            "create": wrk.Load(url, "POST", _OTHER_PODS, _NEW, json, fresh=f"new-{clients}-"),
            "patch": wrk.Load(url, "PATCH", f"{PODS}/there-0@", _LABELS, merge),
        }
        for name, load in loads.items():
            found = wrk.run(cluster.lab, load, clients, seconds)
            title = f"API {name}, {clients} client{'s' if clients > 1 else ''}"
            beside = [Series("GET /livez", [bare.per_second])]
            details = vars(found)
            figures.append(Figure(title, "/s", [found.per_second], beside=beside, details=details))
            figures.append(Figure(f"{title}: p99", "ms", [found.p99_ms], beside=[Series("p50", [found.p50_ms])]))
    return figures
