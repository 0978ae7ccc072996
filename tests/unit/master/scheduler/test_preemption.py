"""Tests of preemption.

The scheduler picks as few victims as possible, prefers to respect disruption budgets, and reserves the freed capacity.
"""

from __future__ import annotations

from typing import Any

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.cluster.node import Node, Taint
from orchestr8.api.core.events import Event
from orchestr8.api.meta import LabelSelector, ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.disruption import PodDisruptionBudget, PodDisruptionBudgetSpec
from orchestr8.master.policy.disruption import EvictionAllowance
from orchestr8.master.scheduler.cycle import schedule
from orchestr8.master.scheduler.explain import explain, format_table
from orchestr8.master.scheduler.preemption import Nomination
from tests.support.scheduler.cluster import NOON, cluster, node, pod, waiting
from tests.support.scheduler.loop import get, nodes_of, scheduled, scheduler


def nominated(
    nodes: list[Node], pods: list[Pod], protection: EvictionAllowance | None = None
) -> tuple[Nomination, ...]:
    made = cluster(nodes, pods)
    return schedule(waiting(made), made, protection=lambda: protection or EvictionAllowance()).nominations


def node_and_victims(nomination: Nomination) -> tuple[str, set[str]]:
    return nomination.node_name, {victim.name for victim in nomination.victims}


A, B = node("a", cpu="2"), node("b", cpu="2")
TAINTED = node("b", cpu="2", taints=[Taint(key="t", effect="NoSchedule")])
HIGH = pod("high", cpu="1", priority=10)


def low(name: str, on: str, cpu: str = "1", priority: int = 0, age: int = 60) -> Pod:
    return pod(name, cpu=cpu, on=on, priority=priority, age=age, phase="Running")


@pytest.mark.conformance("Scheduler, Basic Preemption")
@pytest.mark.parametrize(
    ("nodes", "there", "expected"),
    [
        ([A], [low("x", "a", "2")], ("a", {"x"})),
        ([A], [low("x", "a"), low("y", "a", priority=5)], ("a", {"x"})),  # the lower priority
        ([A], [low("x", "a", age=60), low("y", "a", age=10)], ("a", {"y"})),  # at equal priority, the younger pod
        # x alone would not free enough
        ([A], [low("x", "a", "500m"), low("y", "a", "1500m", priority=5)], ("a", {"y"})),
        ([A, B], [low("x", "a", "2", priority=5), low("y", "b", "2")], ("b", {"y"})),
        # one victim instead of two
        ([A, B], [*(low(f"x{i}", "a", "600m") for i in range(3)), low("y", "b", "2")], ("b", {"y"})),
        ([A, TAINTED], [low("x", "a", "2", priority=5), low("y", "b", "2")], ("a", {"x"})),
        ([A], [low("x", "a", "2", priority=10)], None),
        ([node("a", cpu="500m")], [low("x", "a", "500m")], None),
    ],
)
def test_least_disruptive_victims_are_chosen(
    nodes: list[Node], there: list[Pod], expected: tuple[str, set[str]] | None
) -> None:
    nominations = nominated(nodes, [HIGH, *there])
    assert [node_and_victims(each) for each in nominations] == ([expected] if expected is not None else [])


@pytest.mark.conformance("Scheduler, Preemption for critical pod")
def test_critical_pod_preempts_the_highest_user_priority() -> None:
    critical = pod("critical", cpu="1", priority=2_000_000_000)  # the priority of system-cluster-critical
    (nomination,) = nominated([A], [critical, low("x", "a", "2", priority=1_000_000_000)])
    assert node_and_victims(nomination) == ("a", {"x"})


def test_preemption_policy_never_does_not_preempt() -> None:
    assert nominated([A], [pod("high", cpu="1", priority=10, preempts=False), low("x", "a", "2")]) == ()


def test_disruption_budget_is_violated_only_as_a_last_resort() -> None:
    there = [low("x", "a", "2"), low("y", "b", "2", priority=5)]
    over = {("default", "x"): ("web",)}
    (nomination,) = nominated(
        [A, B], [HIGH, *there], EvictionAllowance(budgets_of_pod=over, evictions_allowed={"web": 0})
    )
    assert node_and_victims(nomination) == ("b", {"y"})
    (nomination,) = nominated(
        [A, B], [HIGH, *there], EvictionAllowance(budgets_of_pod=over, evictions_allowed={"web": 1})
    )
    assert node_and_victims(nomination) == ("a", {"x"})
    (nomination,) = nominated(
        [A], [HIGH, there[0]], EvictionAllowance(budgets_of_pod=over, evictions_allowed={"web": 0})
    )
    assert node_and_victims(nomination) == ("a", {"x"})


def test_two_preemptors_in_a_cycle_do_not_share_capacity() -> None:
    nominations = nominated(
        [A, B], [HIGH, pod("other", cpu="1500m", priority=10), low("x", "a", "2"), low("y", "b", "2")]
    )
    assert sorted(map(node_and_victims, nominations)) == [("a", {"x"}), ("b", {"y"})]


CPUS = st.sampled_from(["250m", "500m", "1", "2"])


@settings(max_examples=150, deadline=None)
@given(
    wanted=CPUS,
    there=st.lists(st.tuples(st.sampled_from(["a", "b"]), CPUS, st.integers(0, 12)), max_size=10),
)
def test_victims_have_lower_priority_and_are_minimal(wanted: str, there: list[tuple[str, str, int]]) -> None:
    high = pod("high", cpu=wanted, priority=10)
    others = [low(f"p{i}", on, cpu, priority) for i, (on, cpu, priority) in enumerate(there)]
    for nomination in nominated([A, B], [high, *others]):
        victims = {each.name for each in nomination.victims}
        assert all(each.priority < 10 for each in nomination.victims)
        here = [each for each in others if each.spec.node_name == nomination.node_name]

        def fits_without(gone: set[str], here: list[Pod] = here, name: str = nomination.node_name) -> bool:
            made = cluster([node(name, cpu="2")], [high, *(each for each in here if each.metadata.name not in gone)])
            return bool(schedule(waiting(made), made).placements)

        assert fits_without(victims)
        assert not any(fits_without(victims - {name}) for name in victims)


@pytest.mark.conformance(
    "Pod preemption verification", "Verify the DisruptionTarget condition is added to the preempted pod"
)
async def test_victims_are_deleted_and_capacity_is_reserved_for_the_preemptor(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a", cpu="2"), low("x", "a", "2")) as store:
        await trio.sleep(1)
        store.put(HIGH)
        await trio.sleep(1)
        leaving = get(store, "x")
        assert leaving.metadata.deletion_timestamp is not None
        assert [each.reason for each in leaving.status.conditions if each.type == "DisruptionTarget"] == [
            "PreemptionByScheduler"
        ]
        assert get(store, "high").status.nominated_node_name == "a"
        assert "lower-priority pods on a are being preempted" in (scheduled(store, "high").message or "")
        assert "Preempted" in {event.reason for event in store.view().list(Event)}
        store.put(node("a", cpu="3"), pod("thief", cpu="1500m"))  # some capacity becomes free
        await trio.sleep(1)
        assert nodes_of(store) == {"x": "a", "high": "a", "thief": None}
        assert get(store, "high").status.nominated_node_name is None


async def test_lower_priority_pod_cannot_take_the_freed_capacity(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a", cpu="2"), low("x", "a"), low("y", "a")) as store:
        await trio.sleep(1)
        store.put(pod("high", cpu="2", priority=10))
        await trio.sleep(1)
        store.put(pod("thief", cpu="1"))
        store.delete(low("x", "a"))
        await trio.sleep(40)
        assert nodes_of(store) == {"y": "a", "high": None, "thief": None}
        proposals = len(store.proposals)
        await trio.sleep(100)
        assert len(store.proposals) == proposals, "who waits for pods to end asks for no others"
        store.delete(low("y", "a"))
        await trio.sleep(1)
        assert nodes_of(store) == {"high": "a", "thief": None}


@pytest.mark.parametrize(
    ("waits", "line"),
    [
        (HIGH, "Preemption:  default/x will be preempted on a"),
        (pod("high", cpu="1", priority=10, preempts=False), "Preemption:  none: its preemptionPolicy is Never"),
        (pod("high", cpu="9", priority=10), "Preemption:  preempting lower-priority pods would not help on any node"),
        (pod("high", cpu="1"), "Would fit if:"),
    ],
)
async def test_why_explains_preemption(waits: Pod, line: str, autojump_clock: Any) -> None:
    budget = PodDisruptionBudget(
        metadata=ObjectMeta(name="all", namespace="default"),
        spec=PodDisruptionBudgetSpec(min_available=1, selector=LabelSelector()),
    )
    async with scheduler() as store:
        store.put(budget, node("a", cpu="2"), low("x", "a", "2"), waits)
        text = format_table(explain(store.view(), "default", "high", NOON), NOON)
        assert text.splitlines()[-1].startswith(line)
