"""Tests of the usage history route with real agents, on a virtual clock."""

from __future__ import annotations

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.access.rbac import PolicyRule
from orchestr8.api.meta import ObjectMeta, OwnerReference
from orchestr8.api.pods.pod import Pod
from tests.fakes.host import GIB
from tests.support.agent.world import pod
from tests.support.logs.two_nodes import site, until

USAGE = "/orchestr8/v1/usage"


async def test_usage_survives_an_agent_restart_with_a_gap_for_the_downtime(autojump_clock):
    async with site("w1") as s:
        node = s.worlds["w1"]
        await s.start("a", "w1", "serve")
        await trio.sleep(15)
        await node.kill_agent()
        await trio.sleep(120)
        node.host.memory_used_bytes = GIB
        await node.start_agent()
        await until(lambda: node.masters["m1"].connections)
        await trio.sleep(5)
        (item,) = (await s.api.request("GET", f"{USAGE}/nodes/w1?minutes=4"))["items"]
        assert item["memoryBytes"] == [None, 4 * GIB, None, GIB]
        assert item["diskBytes"] == [None, 50 * GIB, None, 50 * GIB]
        assert item["start"] + 3 * item["stepSeconds"] == s.clock.now().timestamp() // 60 * 60
        (item,) = (await s.api.request("GET", f"{USAGE}/namespaces/default/pods"))["items"]
        assert (item["name"], len(item["cpuCores"]), "diskBytes" in item) == ("a", 1440, False)
        assert [value is None for value in item["cpuCores"][-4:]] == [True, False, True, False]


async def test_usage_of_deleted_pods_stays_with_their_workload(autojump_clock):
    async with site() as s:
        owner = OwnerReference(api_version="apps/v1", kind="ReplicaSet", name="web-a1", uid="r", controller=True)
        old, labels = await s.start("old", "w2", "serve"), {"pod-template-hash": "a1"}
        meta = msgspec.structs.replace(old.metadata, labels=labels, owner_references=(owner,))
        s.worlds["w2"].cluster.put(old := msgspec.structs.replace(old, metadata=meta))
        await trio.sleep(130)
        path = f"{USAGE}/namespaces/default/pods?minutes=4&deletedOf=Deployment/"
        (before,) = (await s.api.request("GET", f"{path}web"))["items"]
        await s.delete(old, by_force=True)
        await s.start("new", "w1", "serve")
        _, after = (await s.api.request("GET", f"{path}web"))["items"]
        assert (after["name"], after["node"], after["deleted"]) == ("Deployment/web", "w2", True)
        assert after["memoryBytes"] == [*before["memoryBytes"][:3], None] and None not in before["memoryBytes"][1:]

        assert len((await s.api.request("GET", f"{path}other"))["items"]) == 1
        s.make_namespace("uid-created-again")
        assert len((await s.api.request("GET", f"{path}web"))["items"]) == 1


async def test_unavailable_usage_is_reported_with_the_reason(autojump_clock):
    async with site() as s:
        s.away.add("w1")
        s.silent.add("w2")
        away, silent = (await s.api.request("GET", f"{USAGE}/nodes"))["items"]
        assert "not connected" in away["unknown"] and "did not respond" in silent["unknown"]
        assert "cpuCores" not in away
        s.api.store.put(msgspec.structs.replace(pod(), spec=msgspec.structs.replace(pod().spec, node_name=None)))
        assert (await s.api.request("GET", f"{USAGE}/pods"))["items"][0]["unknown"] == "the pod is not scheduled yet"


async def test_route_requires_metrics_permissions_and_rejects_invalid_input(autojump_clock):
    async with site("w1") as s:
        member = s.user("member", PolicyRule(api_groups=("metrics.k8s.io",), resources=("pods",), verbs=("list",)))
        for path, status in {"namespaces/default/pods": 200, "namespaces/other/pods": 403, "pods": 403}.items():
            assert (await s.api.call("GET", f"{USAGE}/{path}", who=member)).status == status
        assert (await s.api.call("GET", f"{USAGE}/nodes/w1", who=member)).status == 403
        for path, status in {"nodes?step=0": 400, "nodes?minutes=1441": 400, "nodes/w9": 404, "x": 404}.items():
            assert (await s.api.call("GET", f"{USAGE}/{path}")).status == status
        for number in range(limits.USAGE_HISTORY_POINTS // 1440 + 1):
            s.api.store.put(Pod(metadata=ObjectMeta(name=f"p{number}", namespace="default"), spec=pod().spec))
        assert "use a longer step" in (await s.api.call("GET", f"{USAGE}/pods")).value["message"]
        assert (await s.api.call("GET", f"{USAGE}/pods?step=60")).status == 200
