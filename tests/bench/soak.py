"""Measure memory under churn: ``python -m tests.bench.soak [--rounds N] [--masters N] [--namespaces]``. Requires root.

Each round creates, patches and deletes 400 pods and 400 ConfigMaps with new names. Only five of the pods run on the
worker, because Podman would otherwise set the pace. With --namespaces there is no worker, and each pod has its own
image. A round then creates a namespace, patches only the pods, and ends by deleting the namespace.

The result is each process's RSS after every tenth of the rounds. Its anonymous memory follows in parentheses. That
figure excludes the pages of libraries, which the kernel may reclaim.
"""

from __future__ import annotations

import argparse
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.bench import pods
from tests.bench.client import MERGE, Requests, Way, watching
from tests.bench.machine import memory_mb
from tests.bench.objects import CONFIG_MAPS, PODS, pod
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Lab, registry, traces
from tests.cluster.lab.inside import Inside

_CLIENTS, _OBJECTS_PER_CLIENT, _RUNNING_PODS = 16, 25, 5
_NAMESPACES = "/api/v1/namespaces"
_PATCH = {"metadata": {"labels": {"patched": "yes"}}}


def _config_map(name: str) -> dict[str, object]:
    return {"metadata": {"name": name}, "data": {"text": "x" * 200}}


def _churn(way: Way, round_number: int, client: int) -> None:
    names = [f"soak-{round_number}-{client}-{number}" for number in range(_OBJECTS_PER_CLIENT)]
    paths = [f"{collection}/{name}" for name in names for collection in (PODS, CONFIG_MAPS)]
    with Requests(way, way.servers[client % len(way.servers)]) as send:
        for name in names:
            document = pod(name)
            if client >= _RUNNING_PODS or name != names[0]:
                document["spec"]["nodeSelector"] = {"matches": "nothing"}
            send("POST", PODS, document)
            send("POST", CONFIG_MAPS, _config_map(name))
        for path in paths:
            send("PATCH", path, _PATCH, MERGE)
        for path in paths:
            send("DELETE", path)


def _fill(way: Way, namespace: str, client: int) -> None:
    path = f"{_NAMESPACES}/{namespace}"
    names = [f"{namespace}-{client}-{number}" for number in range(_OBJECTS_PER_CLIENT)]
    with Requests(way, way.servers[client % len(way.servers)]) as send:
        for name in names:
            document = pod(name)
            document["spec"]["containers"][0]["image"] = f"registry.lab/{name}:1"  # as each release has
            send("POST", f"{path}/pods", document)
            send("POST", f"{path}/configmaps", _config_map(name))
        for name in names:
            send("PATCH", f"{path}/pods/{name}", _PATCH, MERGE)


def _churn_objects(way: Way, round_number: int) -> None:
    with ThreadPoolExecutor(_CLIENTS) as pool:
        list(pool.map(partial(_churn, way, round_number), range(_CLIENTS)))


def _churn_namespace(way: Way, round_number: int) -> None:
    name = f"soak-{round_number}"
    with Requests(way, way.servers[0], timeout_seconds=300) as send, ThreadPoolExecutor(_CLIENTS) as pool:
        send("POST", _NAMESPACES, {"metadata": {"name": name}})
        list(pool.map(partial(_fill, way, name), range(_CLIENTS)))
    with Requests(way, way.servers[0]) as send, watching(way, way.servers[0], _NAMESPACES) as watch:
        send("DELETE", f"{_NAMESPACES}/{name}")
        watch.wait(lambda event, _: event == "DELETED", f"namespace {name} is gone", 300)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.soak", description=__doc__)
    parser.add_argument("--rounds", type=int, default=300)
    parser.add_argument("--masters", type=int, default=3)
    parser.add_argument("--namespaces", action="store_true", help="delete whole namespaces, without a worker")
    options = parser.parse_args()
    masters = [f"m{number + 1}" for number in range(options.masters)]
    workers, run_round = ([], _churn_namespace) if options.namespaces else (["w1"], _churn_objects)
    lab = Lab(hosts=[*masters, *workers], registry=bool(workers))
    with lab, Cluster(lab, masters, workers) as cluster, Inside(lab.segment) as inside:
        cluster.start_masters()
        if workers:
            registry.start(lab)
            cluster.start_workers()
            pods.pull(cluster)
        way = Way(inside, cluster.kubeconfig)
        for number in range(options.rounds + 1):
            if number:
                run_round(way, number)
            if number % max(1, options.rounds // 10) == 0:
                memory = {name: memory_mb(each.inner_pid) for name, each in cluster.processes.items()}
                sizes = (f"{name} {each['rss']:.0f} ({each['anonymous']:.0f})" for name, each in memory.items())
                print(f"round {number}, RSS (anonymous) in MB: {', '.join(sizes)}", flush=True)
    return 1 if traces(lab.id) else 0


if __name__ == "__main__":
    sys.exit(main())
