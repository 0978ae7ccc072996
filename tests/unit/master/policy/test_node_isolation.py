"""The pods of a copy never run on a node that is too old to close their outgoing traffic."""

from __future__ import annotations

import trio

from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod, PodCondition
from orchestr8.api.well_known import ISOLATION_FEATURE
from orchestr8.applications.clone import isolation_policy
from orchestr8.master.controllers.network import node_isolation
from orchestr8.master.nodes.assignments import NodeAssignments
from orchestr8.master.scheduler.explain import explain
from orchestr8.worker.agent.assignments import Assignments
from tests.support.controllers.cluster import World, key
from tests.support.scheduler.cluster import NOON, node, pod
from tests.support.scheduler.loop import nodes_of, scheduled, scheduler

POLICY = with_metadata(codec.from_builtins("NetworkPolicy", isolation_policy()), namespace="default")


def current(name):
    plain = node(name)
    return change(plain, status=change(plain.status, declared_features=(ISOLATION_FEATURE,)))


async def test_scheduler_waits_for_a_node_that_can_isolate(autojump_clock):
    async with scheduler(POLICY, node("old"), pod("copy")) as store:
        await trio.sleep(1)
        assert nodes_of(store) == {"copy": None} and "too old" in scheduled(store, "copy").message
        assert "old were upgraded" in str(explain(store.view(), "default", "copy", NOON).hints)
        store.put(current("old"))
        await trio.sleep(1)
        assert nodes_of(store) == {"copy": "old"}


async def test_scheduler_follows_the_policy(autojump_clock):
    async with scheduler(node("old"), pod("before")) as store:
        await trio.sleep(1)
        store.put(POLICY, pod("after"))
        await trio.sleep(1)
        assert nodes_of(store) == {"before": "old", "after": None}
        store.delete(POLICY)
        await trio.sleep(1)
        assert nodes_of(store)["after"] == "old"


def test_older_worker_receives_a_pod_that_names_it_only_once_traffic_is_opened():
    world, feeds = World(), {name: NodeAssignments(name) for name in ("old", "new")}
    for each in (POLICY, node("old"), current("new"), pod("a", on="old"), pod("b", on="new")):
        world.put(each)
    old, new = (Assignments().accept(*each.full_state(world.view)) for each in feeds.values())
    assert not old.pods() and len(new.pods()) == 1
    plan = node_isolation.decide(world.view, key(POLICY), world.now)
    assert not plan.writes and [each.regarding.metadata.name for each in plan.events] == ["a"]
    world.remove(POLICY)
    assert len(old.accept(*feeds["old"].changes(world.view, [key(POLICY)])).pods()) == 1


def test_pods_leave_a_node_that_is_downgraded():
    world = World()
    for each in (POLICY, current("a"), current("b")):
        world.put(each)
    bound = (PodCondition(type="PodScheduled", status="True"),)
    world.change(world.put(pod("running", on="a")), status={"start_time": NOON})
    world.change(world.put(pod("scheduled", on="a")), status={"conditions": bound})
    world.change(world.put(pod("elsewhere", on="b")), status={"start_time": NOON})
    assert not world.step(node_isolation.decide, key(POLICY)).writes
    revision = world.state.revision
    world.put(node("a"))
    (downgrade,) = world.state.since(revision)
    (subject,) = node_isolation.affected(downgrade, world.view)
    world.settle(node_isolation.decide, subject)
    assert [each.metadata.name for each in world.list(Pod) if not each.metadata.deletion_timestamp] == ["elsewhere"]
