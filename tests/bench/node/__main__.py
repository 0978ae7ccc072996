"""``python -m tests.bench.node [--output FILE] [--quick] [--only NAME,...]``: what one node does, and what it costs.

Root, the Debian packages of the Makefile, and a machine that does nothing else. Pods are bound to one worker, so that
neither the scheduler nor a second node helps; beside them stands bare Podman on the same worker. Parts: links (network
set-up of a pod), starts (pods a second), memory (a worker with 0, 50 and 110 pods), rules (how soon a change of one
Service takes packets), requests (through a Service and to the pod directly), moves (a load balancer's address), names
(the cluster's DNS asked by a pod), policies (how soon a change of network policies is in force), records (a day
of usage, a search in a log), proxy (requests through the ingress proxy), hosts (a change among 1,000 hosts).
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tests.bench import machine, pods
from tests.bench.client import Way
from tests.bench.figures import Figure
from tests.bench.node import links, many_hosts, memory, names, policies, proxy, records, services, starts
from tests.bench.run import Run, parts_of
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Lab, registry, traces
from tests.cluster.lab.inside import Inside

_PARTS = ("links", "rules", "requests", "names", "policies", "records", "proxy", "moves", "starts", "memory", "hosts")


def with_one_worker(run: Run, repetitions: int) -> list[str]:
    """One master and one worker with Podman. Returns what was left behind."""
    lab = Lab(hosts=["m1", "w1"], registry=True)
    with lab, Cluster(lab, ["m1"], ["w1"]) as cluster, Inside(lab.segment) as inside:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        pods.pull(cluster)
        way = Way(inside, cluster.kubeconfig)
        run.part("starts", lambda: starts.measure(cluster, way, repetitions))
        run.part("memory", lambda: memory.measure(cluster, way))
        run.part("hosts", lambda: many_hosts.measure(cluster, way, repetitions))
    return traces(lab.id)


def with_addresses(run: Run, repetitions: int) -> list[str]:
    """Three masters and two workers. Returns what was left behind."""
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
    run = Run("tests.bench.node", parts_of(options.only, _PARTS))
    repetitions = 1 if options.quick else 5
    run.part("links", lambda: links.measure(repetitions))
    run.part("rules", lambda: services.rules(repetitions))
    run.part("requests", lambda: services.requests(4 * repetitions, 1.0))
    run.part("names", lambda: names.measure(repetitions))
    run.part("policies", lambda: policies.measure(repetitions))
    run.part("records", lambda: records.measure(repetitions))
    run.part("proxy", lambda: proxy.measure(2 * repetitions, 2))
    if run.wants("moves"):
        run.cluster("a cluster that moves an address", lambda: with_addresses(run, repetitions))
    if run.wants("starts", "memory", "hosts"):
        run.cluster("a cluster of one worker", lambda: with_one_worker(run, repetitions))
    return run.finish(options.output)


if __name__ == "__main__":
    sys.exit(main())
