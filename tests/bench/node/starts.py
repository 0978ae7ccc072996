"""Benchmark of pod starts per second on one node, in batches of 1, 10 and 50, compared with plain Podman."""

from __future__ import annotations

import time

from tests.bench import bare
from tests.bench.client import Requests, Way, watching
from tests.bench.figures import Figure, Series
from tests.bench.objects import DEPLOYMENTS, PODS, deployment
from tests.bench.pods import remove_deployment, until_running
from tests.cluster.cluster import Cluster

COUNTS = (1, 10, 50)
_IN_FLIGHT = 4  # the worker's start concurrency: two per core on two cores


def measure(cluster: Cluster, way: Way, repetitions: int) -> list[Figure]:
    """Measure pods per second, from the POST of a Deployment until a watch reports its last pod as Running."""
    server, (worker,) = way.servers[0], cluster.workers
    figures = []
    with Requests(way, server) as ask:
        for count in COUNTS:
            rates, podman = [], []
            for number in range(repetitions):
                name = f"starts-{count}-{number}"
                with watching(way, server, PODS) as watch:
                    started = time.monotonic()
                    ask("POST", DEPLOYMENTS, deployment(name, count, nodeName=worker.name))
                    rates.append(count / (until_running(watch, count, 180) - started))
                remove_deployment(ask, way, name, count)
                bare.wait_until_idle(cluster.workers)
                podman.append(count / bare.run_at_once_seconds(worker, count, min(count, _IN_FLIGHT)))
            beside = [Series(f"podman run --net none, {_IN_FLIGHT} at a time", podman)]
            figures.append(Figure(f"pods started on one node, {count} at once", "/s", rates, beside=beside))
    return figures
