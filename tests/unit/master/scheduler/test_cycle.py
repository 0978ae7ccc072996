"""Tests of a scheduling cycle: placement, order, and agreement of the optimised search with a naive one."""

from __future__ import annotations

import weakref

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.cluster.node import Taint
from orchestr8.api.pods.pod import ContainerPort, PreferredSchedulingTerm, Toleration
from orchestr8.master.scheduler import cycle
from orchestr8.master.scheduler.cache import REQUIREMENTS_CACHED, SchedulerCache
from orchestr8.master.scheduler.cycle import in_scheduling_order, schedule
from orchestr8.master.scheduler.filters import DYNAMIC_FILTERS, STATIC_FILTERS
from orchestr8.master.scheduler.info import NodeAllocation, NodeInfo, PodInfo
from orchestr8.master.scheduler.scores import DYNAMIC_SCORES, STATIC_SCORES, ZONE_WEIGHT, zone_rating
from tests.support.scheduler.cluster import cluster, node, pod, term, waiting


def placed(made: SchedulerCache) -> dict[str, str]:
    return {binding.pod.name: binding.node_name for binding in schedule(waiting(made), made).placements}


def test_pod_is_placed_on_the_least_allocated_node() -> None:
    made = cluster([node("a"), node("b")], [pod("busy", cpu="2", memory="4Gi", on="a"), pod("new", cpu="1")])
    assert placed(made) == {"new": "b"}


def test_small_cluster_forgets_the_requirements_of_deleted_pods() -> None:
    made, remembered = cluster([node("a")]), weakref.WeakSet()
    for number in range(2 * REQUIREMENTS_CACHED):
        made.put(once := pod("once", image=f"web:{number}"))
        remembered.update(each.family.requirements for each in waiting(made))
        assert placed(made) == {"once": "a"}
        made.remove_pod(once.metadata.namespace, "once")
    assert len(remembered) == REQUIREMENTS_CACHED


def test_pods_without_requests_are_still_spread() -> None:
    made = cluster([node("a"), node("b"), node("c")], [pod(f"p{i}", owner="web") for i in range(6)])
    assert sorted(placed(made).values()) == ["a", "a", "b", "b", "c", "c"]


def test_pods_of_one_controller_are_spread_over_zones_before_nodes() -> None:
    nodes = [node("a", zone="x"), node("b", zone="x"), node("c", zone="x"), node("d", zone="y")]
    made = cluster(nodes, [pod(f"p{i}", owner="web") for i in range(4)])
    assert sorted(placed(made).values()).count("d") == 2


def test_higher_priority_is_placed_first_and_then_the_older_pod() -> None:
    made = cluster(
        [node("a", cpu="2")],
        [
            pod("young", cpu="1", age=1),
            pod("old", cpu="1", age=50),
            pod("important", cpu="1", age=0, priority=10),
        ],
    )
    assert sorted(placed(made)) == ["important", "old"]


def test_cycle_never_overcommits_a_node() -> None:
    made = cluster(
        [node("a", cpu="3", pods="10"), node("b", cpu="2", pods="1")], [pod(f"p{i}", cpu="1") for i in range(9)]
    )
    assert sorted(placed(made).values()) == ["a", "a", "a", "b"]


def test_cycle_does_not_modify_the_cache() -> None:
    made = cluster([node("a")], [pod("p", cpu="1")])
    before = made.allocation("a")
    assert placed(made) == placed(made) == {"p": "a"}
    assert made.allocation("a") == before


def test_unschedulable_pods_of_a_family_share_one_explanation() -> None:
    made = cluster([node("a", cpu="1")], [pod(f"p{i}", cpu="4", owner="big") for i in range(3)])
    plan = schedule(waiting(made), made)
    assert [facts.name for facts, _ in plan.unschedulable] == ["p0", "p1", "p2"]
    assert len({id(refusal) for _, refusal in plan.unschedulable}) == 1


def test_without_any_node_nothing_is_placed() -> None:
    made = cluster([], [pod("p")])
    ((_, refusal),) = schedule(waiting(made), made).unschedulable
    assert "no nodes available" in refusal.message


def test_sampled_search_resumes_from_its_cursor(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cycle, "SAMPLE_ABOVE_NODES", 10)
    monkeypatch.setattr(cycle, "_SAMPLE_NODES_MIN", 5)
    made = cluster([node(f"n{i:02}") for i in range(20)], [pod("p")])
    first = schedule(waiting(made), made, 0)
    second = schedule(waiting(made), made, first.cursor)
    assert first.cursor == 5
    assert (first.placements[0].node_name, second.placements[0].node_name) == ("n00", "n05")


def test_sampled_search_tries_all_nodes_before_giving_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cycle, "SAMPLE_ABOVE_NODES", 10)
    monkeypatch.setattr(cycle, "_SAMPLE_NODES_MIN", 2)
    nodes = [node(f"n{i:02}", cpu="1") for i in range(40)]
    made = cluster(nodes, [pod(f"p{i}", cpu="1", owner="web") for i in range(20)])
    assert len(placed(made)) == 20


# -- naive reference implementation -------------------------------------------------------------------------


def fits(each: PodInfo, on: NodeInfo, usage: NodeAllocation) -> bool:
    needs = each.family.requirements
    static = [cell for f in STATIC_FILTERS if f.relevant(needs) for cell in f.inspect(needs, on)]
    dynamic = [cell for f in DYNAMIC_FILTERS if f.relevant(each.family) for cell in f.inspect(each.family, on, usage)]
    return all(cell.ok for cell in static + dynamic)


def rating(each: PodInfo, on: NodeInfo, usage: NodeAllocation) -> int:
    needs = each.family.requirements
    static = sum(s.weight * s.rate(needs, on) for s in STATIC_SCORES if s.relevant(needs))
    return static + sum(s.weight * s.rate(each.family, on, usage) for s in DYNAMIC_SCORES if s.relevant(each.family))


def greedy(made: SchedulerCache) -> dict[str, tuple[str, frozenset[str], int]]:
    """Map each pod to (node, feasible nodes, score) by evaluating every node for every pod."""
    nodes = made.nodes()
    usage = {each.name: made.allocation(each.name) for each in nodes}
    zoned = len({each.zone for each in nodes}) > 1
    answer = {}
    for each in in_scheduling_order(waiting(made)):
        feasible = [on for on in nodes if fits(each, on, usage[on.name])]
        if not feasible:
            continue
        total = {on.name: rating(each, on, usage[on.name]) for on in feasible}
        with_zone = dict(total)
        if each.family.owner and zoned:
            count = dict.fromkeys({on.zone for on in nodes}, 0)
            for on in nodes:
                count[on.zone] += usage[on.name].owners.get(each.family.owner, 0)
            fewest = min(count[on.zone] for on in feasible)
            for on in feasible:
                with_zone[on.name] += ZONE_WEIGHT * zone_rating(count[on.zone], fewest)
        best = max(feasible, key=lambda on: (with_zone[on.name], [-ord(c) for c in on.name])).name
        usage[best] = usage[best].plus(each.family)
        answer[each.name] = (best, frozenset(total), total[best])
    return answer


nodes_strategy = st.lists(
    st.builds(
        dict,
        cpu=st.sampled_from(["1", "2", "4500m"]),
        memory=st.sampled_from(["1Gi", "4Gi"]),
        pods=st.sampled_from(["1", "3", "110"]),
        labels=st.sampled_from([{}, {"disk": "ssd"}, {"disk": "hdd", "n": "5"}]),
        zone=st.sampled_from(["", "x", "y"]),
        cordoned=st.sampled_from([False] * 5 + [True]),
        ready=st.sampled_from([True] * 5 + [False]),
        taints=st.sampled_from(
            [
                (),
                (),
                (),
                (Taint(key="t", effect="NoSchedule"),),
                (Taint(key="t", value="v", effect="PreferNoSchedule"),),
            ]
        ),
        images=st.sampled_from([{}, {"web": 500 << 20}]),
    ),
    min_size=1,
    max_size=8,
)
pods_strategy = st.lists(
    st.builds(
        dict,
        cpu=st.sampled_from(["", "100m", "100m", "1"]),
        memory=st.sampled_from(["", "64Mi", "1Gi"]),
        owner=st.sampled_from(["", "rs1", "rs1", "rs2"]),
        selector=st.sampled_from([None, None, {"disk": "ssd"}]),
        required=st.sampled_from(
            [None, None, None, (term("disk", "NotIn", "hdd"),), (term("n", "Gt", "4"), term("disk", "Exists"))]
        ),
        preferred=st.sampled_from([(), (PreferredSchedulingTerm(weight=3, preference=term("disk", "In", "ssd")),)]),
        tolerations=st.sampled_from([(), (Toleration(key="t", operator="Exists"),)]),
        host_ports=st.sampled_from([(), (), (), (ContainerPort(container_port=80, host_port=80),)]),
        priority=st.sampled_from([None, 5]),
        age=st.integers(0, 2),
        on=st.sampled_from(["", "", "", "n0", "n1"]),
    ),
    min_size=4,
    max_size=25,
)


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(nodes_strategy, pods_strategy)
def test_optimised_search_matches_the_naive_search(nodes: list[dict], pods: list[dict]) -> None:
    made = cluster(
        [node(f"n{i}", **each) for i, each in enumerate(nodes)],
        [pod(f"p{i}", preempts=False, **each) for i, each in enumerate(pods)],
    )
    slow = greedy(made)
    plan = schedule(waiting(made), made)
    assert {b.pod.name: (b.node_name, b.score) for b in plan.placements} == {p: (n, s) for p, (n, _, s) in slow.items()}
    assert {facts.name for facts, _ in plan.unschedulable} == {p.name for p in waiting(made)} - set(slow)


@settings(max_examples=50, deadline=None)
@given(nodes_strategy, pods_strategy, st.data())
def test_cached_results_do_not_change_placements(nodes: list[dict], pods: list[dict], data: st.DataObject) -> None:
    made = cluster(
        [node(f"n{i}", **each) for i, each in enumerate(nodes)],
        [pod(f"p{i}", preempts=False, **each) for i, each in enumerate(pods)],
    )
    schedule(waiting(made), made)
    changed = data.draw(nodes_strategy)[0]
    made.put_node(node("n0", **changed))
    nodes = [changed, *nodes[1:]]
    fresh = cluster(
        [node(f"n{i}", **each) for i, each in enumerate(nodes)],
        [pod(f"p{i}", preempts=False, **each) for i, each in enumerate(pods)],
    )
    assert placed(made) == placed(fresh)
