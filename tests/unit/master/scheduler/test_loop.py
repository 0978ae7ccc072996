"""Tests of the scheduler loop on a store: its writes, its retries and its handling of store errors."""

from __future__ import annotations

from typing import Any

import pytest
import trio

from orchestr8.api.cluster.node import Node, Taint
from orchestr8.api.core.events import Event
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod, Toleration
from orchestr8.errors import OutcomeUnknown, Unavailable
from orchestr8.master.scheduler import loop, rounds
from orchestr8.master.scheduler.cache import SchedulerCache
from tests.support.errors import Bug
from tests.support.scheduler.cluster import node, pod
from tests.support.scheduler.loop import get, nodes_of, scheduled, scheduler


async def test_a_pod_is_bound_with_its_condition_and_event_in_one_transaction(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with scheduler(node("a")) as store:
        await trio.sleep(1)
        store.put(pod("web"))
        await trio.sleep(1)
        assert get(store, "web").spec.node_name == "a"
        assert scheduled(store, "web").status == "True"
        assert scheduled(store, "web").last_transition_time is not None
        (event,) = store.view().list(Event)
        assert (event.reason, event.message) == ("Scheduled", "Successfully assigned default/web to a")
        assert len(store.proposals) == 1


async def test_pods_pending_before_the_leader_started_are_scheduled(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a"), pod("web")) as store:
        await trio.sleep(1)
        assert get(store, "web").spec.node_name == "a"


async def test_many_pods_are_bound_in_few_transactions(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(
        *(node(f"n{i}") for i in range(20)), *(pod(f"p{i}", owner="rs") for i in range(1_000))
    ) as store:
        await trio.sleep(5)
        assert all(nodes_of(store).values())
        assert len(store.proposals) <= 4


async def test_unschedulable_pod_is_reported_once(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a", cpu="1"), pod("web", cpu="2")) as store:
        await trio.sleep(100)
        condition = scheduled(store, "web")
        assert (condition.status, condition.reason) == ("False", "Unschedulable")
        assert condition.message == "0/1 nodes are available: 1 Insufficient cpu."
        (event,) = store.view().list(Event)
        assert (event.type, event.reason, event.count) == ("Warning", "FailedScheduling", 1)
        assert len(store.proposals) == 1


CHANGES = [
    ("a node that joins", pod("web", cpu="2"), node("a", cpu="1"), node("b", cpu="4")),
    ("a node that grows", pod("web", cpu="2"), node("a", cpu="1"), node("a", cpu="4")),
    ("a node that becomes ready", pod("web"), node("a", ready=False), node("a")),
    ("an uncordoned node", pod("web"), node("a", cordoned=True), node("a")),
    ("a taint that goes", pod("web"), node("a", taints=[Taint(key="t", effect="NoSchedule")]), node("a")),
    ("a label", pod("web", selector={"disk": "ssd"}), node("a"), node("a", labels={"disk": "ssd"})),
]


@pytest.mark.parametrize(("what", "waiting", "on", "change"), CHANGES, ids=[row[0] for row in CHANGES])
async def test_node_change_schedules_a_pending_pod_immediately(
    what: str, waiting: Pod, on: Node, change: Node, autojump_clock: trio.abc.Clock
) -> None:
    async with scheduler(on, waiting) as store:
        await trio.sleep(7)
        assert get(store, "web").spec.node_name is None
        store.put(change)
        await trio.sleep(0.1)
        assert get(store, "web").spec.node_name is not None


async def test_pod_deletion_schedules_a_pending_pod_immediately(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a", cpu="2"), pod("busy", cpu="2", on="a"), pod("web", cpu="1")) as store:
        await trio.sleep(7)
        assert get(store, "web").spec.node_name is None
        store.delete(pod("busy"))
        await trio.sleep(0.1)
        assert get(store, "web").spec.node_name == "a"


async def test_changing_unschedulable_messages_are_rate_limited(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("n0", cpu="1"), pod("web", cpu="2")) as store:
        for i in range(1, 41):
            await trio.sleep(0.25)
            store.put(node(f"n{i}", cpu="1"))
        await trio.sleep(6)
        assert scheduled(store, "web").message == "0/41 nodes are available: 41 Insufficient cpu."
        assert len(store.proposals) <= 4


async def test_gates_hold_a_pod_back_until_the_last_is_removed(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a"), pod("web", gates=["example.com/quota"])) as store:
        await trio.sleep(1)
        assert scheduled(store, "web").reason == "SchedulingGated"
        assert get(store, "web").spec.node_name is None
        store.put(pod("web"))
        await trio.sleep(1)
        assert get(store, "web").spec.node_name == "a"


async def test_foreign_terminating_and_finished_pods_are_ignored(autojump_clock: trio.abc.Clock) -> None:
    ending = with_metadata(pod("ending"), deletion_timestamp=pod("x").metadata.creation_timestamp)
    async with scheduler(node("a"), pod("foreign", scheduler="mine"), ending, pod("done", phase="Failed")) as store:
        await trio.sleep(40)
        assert store.proposals == []


async def test_a_pod_that_tolerates_a_cordon_is_placed_on_a_cordoned_node(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a", cordoned=True), pod("web", tolerations=[Toleration(operator="Exists")])) as store:
        await trio.sleep(1)
        assert get(store, "web").spec.node_name == "a"


async def test_node_cordoned_before_the_commit_gets_no_pod(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a", cpu="8"), node("b")) as store:
        await trio.sleep(1)
        store.before_apply = lambda: store.put(node("a", cpu="8", cordoned=True))
        store.put(pod("web"))
        await trio.sleep(1)
        assert get(store, "web").spec.node_name == "b"


async def test_pod_changed_before_the_commit_affects_only_its_own_binding(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a"), node("b")) as store:
        await trio.sleep(1)
        edits = iter([with_metadata(pod("p3"), labels={"x": "y"})])

        def edit() -> None:
            for obj in edits:
                store.put(obj)

        store.before_apply = edit
        for i in range(8):
            store.put(pod(f"p{i}"))
        await trio.sleep(1)
        assert all(nodes_of(store).values())
        assert get(store, "p3").metadata.labels == {"x": "y"}


async def test_pod_deleted_before_the_commit_is_not_recreated(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a")) as store:
        await trio.sleep(1)
        deletions = iter([pod("web")])

        def delete() -> None:
            for obj in deletions:
                store.delete(obj)

        store.before_apply = delete
        store.put(pod("web"), pod("other"))
        await trio.sleep(1)
        assert nodes_of(store) == {"other": "a"}


@pytest.mark.parametrize("error", [Unavailable("no leader"), OutcomeUnknown("connection lost")])
async def test_unavailable_store_is_retried(error: Exception, autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a")) as store:
        await trio.sleep(1)
        store.failures = [error, error]
        store.put(pod("web"), pod("big", cpu="99"))
        await trio.sleep(20)
        assert nodes_of(store) == {"web": "a", "big": None}
        assert scheduled(store, "big").reason == "Unschedulable"


async def test_expired_watch_rebuilds_the_cache(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a")) as store:
        await trio.sleep(1)
        for i in range(17_000):  # more changes than the history keeps, without yielding to the event loop
            store.put(with_metadata(node("a"), annotations={"i": str(i)}))
        store.put(pod("web"))
        await trio.sleep(1)
        assert get(store, "web").spec.node_name == "a"


async def test_an_idle_cluster_is_left_alone(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a"), pod("web")) as store:
        await trio.sleep(1)
        revision = store.revision
        await trio.sleep(600)
        assert store.revision == revision


async def test_periodic_full_pass_recovers_from_a_missed_event(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.abc.Clock
) -> None:
    monkeypatch.setattr(loop.SchedulerCache, "put_node", _silent(loop.SchedulerCache.put_node))
    async with scheduler(node("a", cpu="1"), pod("web", cpu="2")) as store:
        await trio.sleep(1)
        store.put(node("a", cpu="4"))
        await trio.sleep(loop.FULL_PASS_SECONDS + 1)
        assert get(store, "web").spec.node_name == "a"


def _silent(put_node: Any) -> Any:
    def put(self: Any, obj: Node) -> Any:
        put_node(self, obj)
        return loop.ClusterEvent.NONE

    return put


@pytest.mark.parametrize(
    ("owner", "function", "marker"),
    [
        (SchedulerCache, "put_pod", "name='bad'"),
        (rounds, "schedule", "name='bad'"),
        (loop, "transaction_step", "node_name='a', node_revision"),
    ],
)
async def test_exception_for_one_pod_is_reported_on_it_and_retried(
    autojump_clock: trio.abc.Clock,
    monkeypatch: pytest.MonkeyPatch,
    unexpected_errors: Any,
    owner: object,
    function: str,
    marker: str,
) -> None:
    bug = Bug(monkeypatch, owner, function, marker)
    bad = pod("bad")
    bad = change(bad, spec=change(bad.spec, node_selector={"only": "bad"}))
    good = [change(each, spec=change(each.spec, node_selector={"only": "good"})) for each in map(pod, ("a", "c", "d"))]
    nodes = with_metadata(node("a"), labels={"only": "bad"}), with_metadata(node("b"), labels={"only": "good"})
    async with scheduler(*nodes, bad, *good) as store:
        await trio.sleep(1)
        assert nodes_of(store) == {"a": "b", "bad": None, "c": "b", "d": "b"}
        await trio.sleep(2 * loop.FULL_PASS_SECONDS)
        (warning,) = (each for each in store.view().list(Event) if each.type == "Warning")
        assert warning.involved_object.name == "bad" and "internal error" in warning.message
        assert len(bug.times) < 10
        bug.is_fixed = True
        await trio.sleep(loop.FULL_PASS_SECONDS)
        assert get(store, "bad").spec.node_name == "a"
    assert len(unexpected_errors.take()) == len(bug.times)
