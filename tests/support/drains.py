"""The real API, command line and runner of operations, with fake hosts that can reboot."""

from __future__ import annotations

import shlex
from contextlib import asynccontextmanager

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.messages import json_response
from orchestr8.master.controllers.node import reboot
from orchestr8.master.drain.records import stored_drains
from orchestr8.master.whatif.route import WhatIf
from orchestr8.raft.membership.members import Members
from orchestr8.store.command import Key
from tests.support.apiserver.fakes import FakeMasters, FakeWorker
from tests.support.apiserver.samples import PODS, pod
from tests.support.cli.drain import NODES, owned, running_drains
from tests.support.cli.kubectl_comparison import both
from tests.support.cli.statuses import reporting

SETS = "/apis/apps/v1/namespaces/default/replicasets"
MERGE = "application/merge-patch+json"


def master(name, role="voter", connected=True):
    return {"name": name, "role": role, "connected": connected, "address": "127.0.0.1:7443"}


def status(boot_id="first", ready="True"):
    conditions = [{"type": "Ready", "status": ready}]
    return {"status": {"nodeInfo": {"bootID": boot_id}, "conditions": conditions, "allocatable": {"pods": "10"}}}


class Hosts(FakeMasters):
    """Fake masters and worker hosts. ``asked`` records the requests to both, in order."""

    def __init__(self, api, masters):
        super().__init__()
        self.api, self.masters, self.refusal = api, masters, None
        self.disconnects_on = ""  # the action that the worker performs without responding
        self.revoked = []

    async def describe(self):
        leader = next(each["name"] for each in self.masters if each["role"] == "leader")
        return {"leader": leader, "masters": self.masters, "answeredBy": self.masters[0]["name"], **reporting()}

    async def revoke(self, deps, call):
        call.require_path()
        self.revoked.append(call.request.json(dict)["name"])
        return json_response({})

    async def change(self, change):
        self.asked.append(("remove master", change.name))
        self.masters = [each for each in self.masters if each["name"] != change.name]
        return Members()

    async def hand_over(self, to):
        self.asked.append("hand over")
        for each in self.masters:
            each["role"] = "leader" if each["name"] == to else "voter"

    @asynccontextmanager
    async def open_stream(self, node, method, params):
        if self.refusal:
            raise self.refusal
        self.asked.append((params["action"], node, *self.cordoned()))
        if params["action"] == "reboot":
            await self.set_status(node, boot_id="second")
            for write in reboot.decide(self.api.store.view(), Key("Node", "", node), None).writes:
                self.api.store.put(write.obj)
        elif params["action"] == "stop-worker":
            await self.set_status(node, ready="False")
        elif params["action"] == "start-master":
            self.masters.append(master(node))
        is_lost = params["action"] == self.disconnects_on
        yield FakeWorker(failure=Unavailable(f"{node} has closed the connection")) if is_lost else FakeWorker({})

    async def set_status(self, node, **how):
        await self.api.request("PATCH", f"{NODES}/{node}/status", status(**how), content_type=MERGE)

    async def until_step(self, words):
        """Wait until a drain shows a step with these words."""
        with trio.fail_after(60):
            async with self.api.store.watch(self.api.store.revision) as changes:
                while not any(words in each.operation.status.step for each in stored_drains(self.api.store.view())):
                    await anext(changes)

    def cordoned(self):
        return [each.metadata.name for each in self.nodes() if each.spec.unschedulable]

    def nodes(self):
        return self.api.store.view().list(Node)


@asynccontextmanager
async def cluster(directory, *masters):
    async with both(directory) as two:
        api = two.ours
        hosts = Hosts(api, list(masters) or [master("m1", "leader")])
        object.__setattr__(api.deps, "masters", hosts)
        object.__setattr__(api.deps, "sessions", hosts)
        for name in ("w1", "w2"):
            metadata = {"name": name, "labels": {"rack": "1"}}
            await api.request("POST", NODES, {"apiVersion": "v1", "kind": "Node", "metadata": metadata})
            await hosts.set_status(name)
        routes = {"whatif": WhatIf("10.70.0.0/16").answer, "certificates": hosts.revoke}
        object.__setattr__(api.deps, "routes", {**api.deps.routes, **routes})
        template = {"metadata": {"labels": {"app": "web"}}, "spec": pod()["spec"]}
        spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
        owner = await api.request("POST", SETS, {"metadata": {"name": "o"}, "spec": spec})
        web = owned("web", "ReplicaSet")
        web["metadata"]["ownerReferences"][0]["uid"] = owner["metadata"]["uid"]
        web["metadata"]["labels"] = {"app": "web"}
        await api.request("POST", PODS, web)
        hosts.cli = lambda line: two.cli(*shlex.split(line))
        async with running_drains(api):
            yield hosts
