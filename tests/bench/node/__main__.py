"""Benchmark a single node: ``python -m tests.bench.node [--output FILE] [--quick] [--only NAME,...]``.

Requires root, the Debian packages listed in the Makefile, and an otherwise idle machine. Pods are bound directly to one
worker, to exclude the scheduler and other nodes. The baseline is plain Podman on the same worker. Parts: links (pod
network setup), starts (pods per second), memory (a worker with 0, 50 and 110 pods), rules (time to apply a Service
change), requests (through a Service and directly to the pod), moves (load balancer address failover), names (cluster
DNS queries from a pod), policies (time to apply a network policy change), records (a day of usage history, and log
search), proxy (requests through the ingress proxy), hosts (an Ingress change among 1,000 hosts), busy
(the proxy and DNS beside pods that use all CPUs). The parts applications (an idle host with 100 of them) and copies
(300 without pods) run only when they are named, and each take about half an hour.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tests.bench import machine, pods
from tests.bench.client import Way
from tests.bench.figures import Figure
from tests.bench.node import (
    applications,
    busy_pods,
    links,
    many_hosts,
    memory,
    names,
    policies,
    proxy,
    records,
    services,
    starts,
)
from tests.bench.run import Run, parts_of
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Lab, registry, traces
from tests.cluster.lab.inside import Inside

_ONE_WORKER = ("starts", "memory", "busy", "hosts")
_PARTS = ("links", "rules", "requests", "names", "policies", "records", "proxy", "moves", *_ONE_WORKER)


def with_one_worker(run: Run, repetitions: int) -> list[str]:
    """Run the parts that need one master and one Podman worker. Return any leaked resources."""
    lab = Lab(hosts=["m1", "w1"], registry=True)
    with lab, Cluster(lab, ["m1"], ["w1"]) as cluster, Inside(lab.segment) as inside:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        pods.pull(cluster)
        way = Way(inside, cluster.kubeconfig)
        run.part("starts", lambda: starts.measure(cluster, way, repetitions))
        run.part("memory", lambda: memory.measure(cluster, way))
        run.part("busy", lambda: busy_pods.measure(cluster, repetitions))
        run.part("hosts", lambda: many_hosts.measure(cluster, way, repetitions))
    return traces(lab.id)


def with_addresses(run: Run, repetitions: int) -> list[str]:
    """Run the address failover part on three masters and two workers. Return any leaked resources."""
    left: list[str] = []

    def measure() -> list[Figure]:
        figures, leftovers = services.moves(repetitions)
        left.extend(leftovers)
        return figures

    run.part("moves", measure)
    return left


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.node", description=__doc__)
    parser.add_argument("--output", type=Path, default=machine.ROOT / ".tmp" / "bench-node.json")
    parser.add_argument("--quick", action="store_true", help="few repetitions: to see that all of it works")
    parser.add_argument("--only", default=",".join(_PARTS), help="parts to measure, separated by commas")
    options = parser.parse_args()
    run = Run("tests.bench.node", parts_of(options.only, (*_PARTS, "applications", "copies")))
    repetitions = 1 if options.quick else 5
    run.part("links", lambda: links.measure(repetitions))
    run.part("rules", lambda: services.rules(repetitions))
    run.part("requests", lambda: services.requests(4 * repetitions, 1.0))
    run.part("names", lambda: names.measure(repetitions))
    run.part("policies", lambda: policies.measure(repetitions))
    run.part("records", lambda: records.measure(repetitions))
    run.part("proxy", lambda: proxy.measure(2 * repetitions, 2))
    count, copies, seconds = (4, 2, 5) if options.quick else (100, 300, 300)  # the longest periods are five minutes
    run.part("applications", lambda: applications.measure_applications(count, seconds))
    run.part("copies", lambda: applications.measure_copies(copies, seconds))
    if run.wants("moves"):
        run.cluster("a cluster that moves an address", lambda: with_addresses(run, repetitions))
    if run.wants(*_ONE_WORKER):
        run.cluster("a cluster of one worker", lambda: with_one_worker(run, repetitions))
    return run.finish(options.output)


if __name__ == "__main__":
    sys.exit(main())
