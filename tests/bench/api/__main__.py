"""Benchmark the API of three masters: ``python -m tests.bench.api [--output FILE] [--quick] [--only NAME,...]``.

Requires root, the Debian packages listed in the Makefile, and an otherwise idle machine. Parts: requests (maximum get,
list, create and patch throughput), paced (latency at 50 requests per second, a typical load from users and tools),
watches (event latency and the cost of a watch), reconnects (500 clients at once), services (the cost of a new Service
when many exist), against (CPU time per request and watch event, interleaved with kube-apiserver), addons (the memory
and idle CPU time of a single master with 79 CRDs and 300 watches).

kube-apiserver has three etcd members, which replicate without TLS. Clients of both servers use TLS, keep-alive
connections and a service account token.

To measure one kind of request in half a minute, run ``make kubernetes-server`` once and then pass
``--quick --only against --rows "create pod"``. The rows are: get pod, create pod, create ConfigMap, patch pod, list 500
pods, watch event. Any substring of a name matches.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tests.bench import machine
from tests.bench.api import addons, against, paced, requests, services, watches
from tests.bench.client import Requests, Way
from tests.bench.objects import PODS
from tests.bench.run import Run, parts_of
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Lab, traces
from tests.cluster.lab.inside import Inside

_PARTS = ("against", "watches", "reconnects", "requests", "paced", "services", "addons")
_PODS_THERE = 5_000


def with_masters(run: Run, seconds: float, watchers: tuple[int, ...]) -> list[str]:
    """Run the parts that need three masters and no workers. Return any leaked resources."""
    lab = Lab(hosts=["m1", "m2", "m3"])
    with lab, Cluster(lab, ["m1", "m2", "m3"], []) as cluster, Inside(lab.segment) as inside:
        cluster.start_masters()
        way = Way(inside, cluster.kubeconfig)
        run.part("watches", lambda: watches.idle_over_http2(cluster) + watches.delivered(cluster, seconds, watchers))
        run.part("reconnects", lambda: watches.reconnected(cluster))
        if run.wants("requests", "paced"):
            with Requests(way, way.servers[0], timeout_seconds=60) as ask:
                _fill(ask)
            run.part("requests", lambda: requests.measure(cluster, seconds))
            run.part("paced", lambda: paced.measure(way, 4 * seconds))
        run.part("services", lambda: services.measure(cluster, way))
    return traces(lab.id)


def with_addons(run: Run) -> list[str]:
    """Run the part that needs a new master of its own. Return any leaked resources."""
    lab = Lab(hosts=["m1"])
    with lab, Cluster(lab, ["m1"], []) as cluster:
        cluster.start_masters()
        run.part("addons", lambda: addons.measure(cluster))
    return traces(lab.id)


def _fill(ask: Requests) -> None:
    """Create pods that name another scheduler, so that they cause no background work."""
    for number in range(_PODS_THERE):
        labels = {"app": f"app-{number % 50}"}
        containers = [{"name": "c", "image": "registry.example/app:1", "env": [{"name": "PORT", "value": "8080"}]}]
        spec = {"schedulerName": "nobody", "containers": containers}
        ask("POST", PODS, {"metadata": {"name": f"there-{number:04}", "labels": labels}, "spec": spec})


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.api", description=__doc__)
    parser.add_argument("--output", type=Path, default=machine.ROOT / ".tmp" / "bench-api.json")
    parser.add_argument("--quick", action="store_true", help="few repetitions: to see that all of it works")
    parser.add_argument("--only", default=",".join(_PARTS), help="parts to measure, separated by commas")
    parser.add_argument("--rows", default="", help="of the part against: those with this in their name")
    options = parser.parse_args()
    run = Run("tests.bench.api", parts_of(options.only, _PARTS))
    seconds, watchers = (2.0, (100,)) if options.quick else (5.0, (1_000, 5_000))
    if run.wants("against"):
        length = (0.5, 3) if options.quick else (2.0, 7)
        run.cluster("masters beside Kubernetes", lambda: against.measure(run, options.rows, *length))
    if run.wants("watches", "reconnects", "requests", "paced", "services"):
        run.cluster("a cluster of masters", lambda: with_masters(run, seconds, watchers))
    if run.wants("addons"):
        run.cluster("a master with add-ons", lambda: with_addons(run))
    return run.finish(options.output)


if __name__ == "__main__":
    sys.exit(main())
