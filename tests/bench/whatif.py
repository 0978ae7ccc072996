"""``python -m tests.bench.whatif [NODES]``: what a question costs, and how long it keeps others from their turn.

Each node has 100 pods, of Deployments of 50 with a Service each. The API runs in this process, without sockets.
"""

from __future__ import annotations

import json
import sys
import time

import trio

from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.state.batches import key_of
from orchestr8.master.whatif.route import WhatIf
from orchestr8.master.whatif.simulation import Trial
from orchestr8.store.command import Put, Txn
from tests.support.apiserver import samples
from tests.support.apiserver.local_api import Api
from tests.support.scheduler.cluster import node

_CLUSTER_CIDR = "10.70.0.0/16"


class _LongestStep(trio.abc.Instrument):
    seconds = 0.0

    def before_task_step(self, task):
        self._started = time.thread_time()

    def after_task_step(self, task):
        self.seconds = max(self.seconds, time.thread_time() - getattr(self, "_started", time.thread_time()))


async def _filled(nodes: int) -> Api:
    """Return an API with running pods, which a trial has made."""
    api = Api()
    object.__setattr__(api.deps, "routes", {"whatif": WhatIf(_CLUSTER_CIDR).answer})
    for number in range(nodes):
        api.store.put(node(f"w{number}"))
    trial = Trial(api.deps, _CLUSTER_CIDR)
    await trial.begin()
    client = ObjectClient.acting_as(trial.deps, Identity("bench", ("system:masters",)))
    for name in (f"app{number}" for number in range(2 * nodes)):
        for document in (samples.deployment(name, 50), samples.service(name, selector={"app": name})):
            await client.create(client.target(document["apiVersion"], document["kind"], "default", name), document)
    await trial.settle()
    for kind in trial.view().kinds():
        for stored in trial.view().stored_list(kind):
            api.store.commit(Txn("", (), (Put(key_of(stored.obj), stored.json),)))
    return api


async def _measure(nodes: int) -> dict[str, object]:
    api, rollout = await _filled(nodes), samples.deployment("app0", 50)
    rollout["spec"]["template"]["spec"]["containers"][0]["image"] = "registry/main:2"
    figures: dict[str, object] = {"pods": api.store.view().count("Pod")}
    for action, question in {
        "drain": {"nodes": ["w0"]},
        "lose": {"nodes": ["w0"]},
        "add": {"replicas": 20, "name": "app0"},
        "apply": {"objects": [rollout]},
    }.items():
        trio.lowlevel.add_instrument(longest := _LongestStep())
        started = time.thread_time()
        outcome = await api.made("POST", "/orchestr8/v1/whatif", {"action": action, **question})
        figures[action] = {
            "processor_seconds": round(time.thread_time() - started, 3),
            "longest_step_seconds": round(longest.seconds, 3),
            "complete": outcome["complete"],
            "summary": outcome["summary"],
        }
        trio.lowlevel.remove_instrument(longest)
    return figures


if __name__ == "__main__":
    print(json.dumps(trio.run(_measure, int(sys.argv[1]) if sys.argv[1:] else 50), indent=2))
