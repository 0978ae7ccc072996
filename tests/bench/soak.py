"""Measure memory under churn: ``python -m tests.bench.soak [--rounds N] [--masters N]``. Requires root.

Each round creates, patches and deletes 400 pods and 400 ConfigMaps with new names. Only five of the pods run on the
worker, because Podman would otherwise set the pace. The result is each process's RSS after every tenth of the rounds.
Its anonymous memory follows in parentheses. That figure excludes the pages of libraries, which the kernel may reclaim.
"""

from __future__ import annotations

import argparse
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.bench import pods
from tests.bench.client import MERGE, Requests, Way
from tests.bench.machine import memory_mb
from tests.bench.objects import CONFIG_MAPS, PODS, pod
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Lab, registry, traces
from tests.cluster.lab.inside import Inside

_CLIENTS, _OBJECTS_PER_CLIENT, _RUNNING_PODS = 16, 25, 5


def _churn(way: Way, round_number: int, client: int) -> None:
    names = [f"soak-{round_number}-{client}-{number}" for number in range(_OBJECTS_PER_CLIENT)]
    paths = [f"{collection}/{name}" for name in names for collection in (PODS, CONFIG_MAPS)]
    with Requests(way, way.servers[client % len(way.servers)]) as send:
        for name in names:
            document = pod(name)
            if client >= _RUNNING_PODS or name != names[0]:
                document["spec"]["nodeSelector"] = {"matches": "nothing"}
            send("POST", PODS, document)
            send("POST", CONFIG_MAPS, {"metadata": {"name": name}, "data": {"text": "x" * 200}})
        for path in paths:
            send("PATCH", path, {"metadata": {"labels": {"patched": "yes"}}}, MERGE)
        for path in paths:
            send("DELETE", path)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.soak", description=__doc__)
    parser.add_argument("--rounds", type=int, default=300)
    parser.add_argument("--masters", type=int, default=3)
    options = parser.parse_args()
    masters = [f"m{number + 1}" for number in range(options.masters)]
    lab = Lab(hosts=[*masters, "w1"], registry=True)
    with lab, Cluster(lab, masters, ["w1"]) as cluster, Inside(lab.segment) as inside:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        pods.pull(cluster)
        way = Way(inside, cluster.kubeconfig)
        for number in range(options.rounds + 1):
            if number:
                with ThreadPoolExecutor(_CLIENTS) as pool:
                    list(pool.map(partial(_churn, way, number), range(_CLIENTS)))
            if number % max(1, options.rounds // 10) == 0:
                memory = {name: memory_mb(each.inner_pid) for name, each in cluster.processes.items()}
                sizes = (f"{name} {each['rss']:.0f} ({each['anonymous']:.0f})" for name, each in memory.items())
                print(f"round {number}, RSS (anonymous) in MB: {', '.join(sizes)}", flush=True)
    return 1 if traces(lab.id) else 0


if __name__ == "__main__":
    sys.exit(main())
