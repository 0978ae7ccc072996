"""Measure how costly objects affect a whole master: ``python -m tests.bench.stalls CASE``.

It reports the peak memory, and the longest event loop step of each task in CPU time. The master runs in this process,
with its disk in a temporary directory. Its 50 nodes have no workers, so pods are scheduled but never start.
"""

from __future__ import annotations

import gc
import json
import random
import resource
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

import trio

from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.state.batches import put
from orchestr8.raft.files.disk import DirectoryDisk
from orchestr8.store.command import Txn
from orchestr8.util.clock import Clock
from tests.simulation.cluster.world import World
from tests.support.apiserver import samples
from tests.support.ingress.gateway.manifests import ingress
from tests.support.scheduler.cluster import node

_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_QUIET_SECONDS, _RUN_SECONDS = 8, 120


class LongestSteps(trio.abc.Instrument):
    """Records the CPU time of each task's longest step."""

    def __init__(self):
        self.seconds = Counter()
        self._started = time.thread_time()

    def before_task_step(self, task):
        self._started = time.thread_time()

    def after_task_step(self, task):
        self.seconds[task.name] = max(self.seconds[task.name], time.thread_time() - self._started)


def _deployment(replicas, labels=None, env=(), tolerations=(), **spec):
    document = samples.deployment("costly", replicas)
    template = document["spec"]["template"]
    template["metadata"]["labels"] = template["metadata"]["labels"] | (labels or {})
    template["spec"] |= {"tolerations": [*tolerations, {"operator": "Exists"}], **spec}
    template["spec"]["containers"][0]["env"] = env
    return [document]


def _selectors():
    for name in (f"s{i}" for i in range(300)):
        yield samples.service(name, selector={"app": "costly"})
        spec = {"maxUnavailable": 1, "selector": {}}
        yield {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": spec}
    yield from _deployment(1_000)


def _node_affinity():
    terms = [{"matchExpressions": [{"key": f"k{i}", "operator": "Exists"}]} for i in range(3_900)]
    return _deployment(20, affinity={"nodeAffinity": {_REQUIRED: {"nodeSelectorTerms": terms}}})


def _pod_affinity():
    terms = [{"topologyKey": f"k{i}", "labelSelector": {"matchLabels": {"app": "costly"}}} for i in range(2_000)]
    return _deployment(100, affinity={"podAntiAffinity": {_REQUIRED: terms}})


def _device_selectors():
    def document(kind, spec):
        return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": "gpu"}, "spec": spec}

    pool, numbers = {"name": "gpu", "generation": 1, "resourceSliceCount": 1}, list(range(20))
    devices = [{"name": f"d{i}"} for i in range(100)]
    selector = {"cel": {"expression": f"{numbers}.all(a, {numbers}.all(b, {numbers}.all(c, a + b + c >= 0)))"}}
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpu", "selectors": [selector]}}
    return [
        document("DeviceClass", {}),
        document("ResourceSlice", {"driver": "gpu.example", "allNodes": True, "pool": pool, "devices": devices}),
        document("ResourceClaim", {"devices": {"requests": [request]}}),
        *_deployment(5, resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}]),
    ]


def _ingress_overflow():
    settings = {"apiVersion": "orchestr8.io/v1", "kind": "ClusterSettings", "metadata": {"name": "cluster"}}
    yield samples.service("web")
    for number in range(50):
        document = ingress(f"default/site{number}", "", "web")
        (path,) = document["spec"]["rules"][0]["http"]["paths"]
        document["spec"]["rules"] = [
            {"host": f"h{i}.test", "http": {"paths": [path | {"path": f"/{random.Random(i).randbytes(200).hex()}"}]}}
            for i in range(100 * number, 100 * (number + 1))
        ]
        yield document
    yield settings | {"spec": {"ingress": {"enabled": True}}}


CASES = {
    "variables": lambda: _deployment(1_000, env=[{"name": f"V{i}", "value": "x"} for i in range(5_000)]),
    "long-variable": lambda: _deployment(1_000, env=[{"name": "V", "value": "x" * 140_000}]),
    "labels": lambda: _deployment(1_000, labels={f"k{i}": "" for i in range(4_900)}),
    "tolerations": lambda: _deployment(20, tolerations=[{"key": f"k{i}"} for i in range(9_900)]),
    "selectors": _selectors,
    "node-affinity": _node_affinity,
    "pod-affinity": _pod_affinity,
    "device-selectors": _device_selectors,
    "ingress-overflow": _ingress_overflow,
}


async def _measure(documents, directory):
    async with DirectoryDisk(directory) as disk, trio.open_nursery() as nursery:
        master = World(1, nursery, 1, 0).masters["m1"]
        master.clock, master.disk = Clock(), disk
        await master.start()
        store = master.deps.store
        await _wait_until_quiet(store)
        client = ObjectClient.acting_as(master.deps, Identity("bench", ("system:masters",)))
        await store.propose(Txn("nodes", (), tuple(put(node(f"w{i}")) for i in range(50))))
        gc.freeze()
        trio.lowlevel.add_instrument(steps := LongestSteps())
        rejection = None
        try:
            for each in documents:
                target = client.target(each["apiVersion"], each["kind"], "default", each["metadata"]["name"])
                await client.apply(target, each, "bench", force=True)
        except RequestRejected as error:
            rejection = error.message
        await _wait_until_quiet(store)
        await nursery.start(_read_status, master.deps)
        nursery.cancel_scope.cancel()
        return {
            "rejected": rejection,
            "pods": store.view().count("Pod"),
            "peak MB": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024,
            "longest steps, ms": {name: round(1000 * seconds) for name, seconds in steps.seconds.most_common(5)},
        }


async def _read_status(deps, task_status):
    task_status.started(await deps.status_fn())


async def _wait_until_quiet(store):
    revision = None
    with trio.move_on_after(_RUN_SECONDS):
        while revision != store.revision:
            revision = store.revision
            await trio.sleep(_QUIET_SECONDS if store.view().count("Node") else 2)


def main():
    if len(sys.argv) != 2 or sys.argv[1] not in CASES:
        sys.exit(f"choose a case: {', '.join(CASES)}")
    with tempfile.TemporaryDirectory() as directory:
        print(json.dumps(trio.run(_measure, list(CASES[sys.argv[1]]()), Path(directory)), indent=1))


if __name__ == "__main__":
    main()
