"""Tests of pod affinity, anti-affinity and topology spread: filtering, scoring and explanations."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from orchestr8.api.cluster.node import Node, Taint
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import LabelSelector, ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.master.scheduler.cache import SchedulerCache
from orchestr8.master.scheduler.cycle import schedule
from orchestr8.master.scheduler.explain import explain, format_table
from orchestr8.master.scheduler.framework import ClusterEvent
from tests.support.nodes.fakes import FakeStore
from tests.support.scheduler.affinity.pods import HOST, ZONE, asking, even, labelled, to
from tests.support.scheduler.cluster import NOON, cluster, node, pod, waiting


def host(name: str, zone: str = "", **more: Any) -> Node:
    labels = {HOST: name, **more.pop("labels", {})}
    return node(name, zone=zone, labels=labels, **more)


HOSTS = [host("a", "x"), host("b", "x"), host("c", "y"), node("bare")]
TEAM = Namespace(metadata=ObjectMeta(name="team", labels={"team": "1"}))


def fitting(new: Pod, *there: Pod, nodes: list[Node] | None = None) -> str:
    """Return the one-letter names of the nodes on which the other pods allow ``new``."""
    made = cluster(nodes or HOSTS, [*there, new])
    made.put(TEAM)
    (facts,) = waiting(made)
    judge = made.affinity_evaluator(facts)
    return "".join(each.name[0] for each in made.nodes() if each.name != "bare" and (not judge or judge.passes(each)))


def web(name: str, on: str, **more: Any) -> Pod:
    return asking(name, on=on, **more)


OTHER = {"app": "db"}
V1, V2 = {"app": "web", "hash": "1"}, {"app": "web", "hash": "2"}


@pytest.mark.parametrize(
    ("asked", "there", "expected"),
    [
        # required affinity
        ({"near": [to(HOST)], "labels": OTHER}, [web("w", "a")], "a"),
        ({"near": [to(ZONE)], "labels": OTHER}, [web("w", "a")], "ab"),
        ({"near": [to(ZONE)], "labels": OTHER}, [], ""),
        ({"near": [to(ZONE)]}, [], "abc"),  # the first pod of its own group
        ({"near": [to(ZONE)]}, [web("w", "c")], "c"),
        ({"near": [to(ZONE)]}, [web("w", "a", phase="Succeeded")], "abc"),
        ({"near": [to(ZONE), to(HOST)], "labels": OTHER}, [web("w", "a")], "a"),
        ({"near": [to(ZONE), to(HOST, "db")], "labels": OTHER}, [web("w", "a"), web("d", "b", labels=OTHER)], ""),
        ({"near": [to(HOST)]}, [web("w", "a", namespace="team")], "abc"),  # other namespaces do not match by default
        ({"near": [to(HOST, namespaces=("team",))]}, [web("w", "a", namespace="team")], "a"),
        ({"near": [to(HOST, namespace_selector=labelled(team="1"))]}, [web("w", "a", namespace="team")], "a"),
        ({"near": [to(HOST, namespace_selector=LabelSelector())]}, [web("w", "a", namespace="team")], "a"),
        ({"near": [to(HOST, match_label_keys=("hash",))], "labels": V1}, [web("w", "a", labels=V2)], "abc"),
        ({"near": [to(HOST, match_label_keys=("hash",))], "labels": V1}, [web("w", "a", labels=V1)], "a"),
        # required anti-affinity
        ({"apart": [to(HOST)]}, [web("w", "a")], "bc"),
        ({"apart": [to(ZONE)]}, [web("w", "a")], "c"),
        ({"apart": [to(ZONE), to(HOST, "db")]}, [web("w", "a"), web("d", "c", labels=OTHER)], ""),
        ({"apart": [to(HOST, mismatch_label_keys=("hash",))], "labels": V1}, [web("w", "a", labels=V1)], "abc"),
        ({"apart": [to(HOST, mismatch_label_keys=("hash",))], "labels": V1}, [web("w", "a", labels=V2)], "bc"),
        # required anti-affinity of existing pods
        ({}, [web("d", "a", labels=OTHER, apart=[to(ZONE)])], "c"),
        ({"labels": OTHER}, [web("d", "a", labels=OTHER, apart=[to(ZONE)])], "abc"),
        ({}, [web("d", "a", labels=OTHER, apart=[to(ZONE)], phase="Failed")], "abc"),
        ({}, [web("d", "a", labels=OTHER, near=[to(ZONE)], dislikes=[(9, to(HOST))])], "abc"),
        # spread
        ({"spread": [even(ZONE)]}, [web("w", "a")], "c"),
        ({"spread": [even(ZONE, 2)]}, [web("w", "a")], "abc"),
        ({"spread": [even(HOST)]}, [web("w", "a"), web("v", "b")], "c"),
        ({"spread": [even(ZONE), even(HOST)]}, [web("w", "a"), web("v", "c")], "b"),
        ({"spread": [even(ZONE)], "labels": OTHER}, [web("w", "a"), web("v", "b")], "c"),
        ({"spread": [even(ZONE, must=False)]}, [web("w", "a")], "abc"),
        ({"spread": [even(ZONE, min_domains=3)]}, [web("w", "a"), web("v", "c")], ""),
        ({"spread": [even(ZONE, min_domains=2)]}, [web("w", "a"), web("v", "c")], "abc"),
        ({"spread": [even(ZONE, match_label_keys=("hash",))], "labels": V1}, [web("w", "a", labels=V2)], "abc"),
        ({"spread": [even(ZONE)]}, [web("w", "a", namespace="team")], "abc"),
        ({"spread": [even(ZONE)], "selector": {HOST: "a"}}, [web("w", "a")], "abc"),  # only zone x has an eligible node
        ({"spread": [even(ZONE, node_affinity_policy="Ignore")], "selector": {HOST: "a"}}, [web("w", "a")], "c"),
    ],
)
def test_required_constraints_filter_the_nodes(asked: dict[str, Any], there: list[Pod], expected: str) -> None:
    assert fitting(asking("new", **asked), *there) == expected


@pytest.mark.parametrize(("policy", "expected"), [(None, "c"), ("Ignore", "c"), ("Honor", "abc")])
def test_tainted_nodes_count_as_domains_unless_the_policy_is_honor(policy: str | None, expected: str) -> None:
    nodes = [host("a", "x"), host("b", "x"), host("c", "y", taints=[Taint(key="t", effect="NoSchedule")])]
    new = asking("new", spread=[even(ZONE, node_taints_policy=policy)])
    assert fitting(new, web("w", "a"), nodes=nodes) == expected


def test_terminating_pods_count_for_affinity_but_not_for_spread() -> None:
    there = web("w", "a")
    there = msgspec.structs.replace(there, metadata=msgspec.structs.replace(there.metadata, deletion_timestamp=NOON))
    assert fitting(asking("new", apart=[to(ZONE)]), there) == "c"
    assert fitting(asking("new", spread=[even(ZONE)]), there) == "abc"


def placed(made: SchedulerCache) -> dict[str, str]:
    return {binding.pod.name: binding.node_name for binding in schedule(waiting(made), made).placements}


def test_placements_within_a_cycle_affect_each_other() -> None:
    three = [asking(f"p{i}", owner="rs", apart=[to(HOST)]) for i in range(4)]
    assert sorted(placed(cluster(HOSTS[:3], three)).values()) == ["a", "b", "c"]
    group = [asking(f"p{i}", owner="rs", near=[to(ZONE)]) for i in range(6)]
    assert set(placed(cluster(HOSTS[:3], group)).values()) in ({"a", "b"}, {"c"})
    loner = asking("loner", labels=OTHER, apart=[to(ZONE)], age=9)
    assert set(placed(cluster(HOSTS[:3], [loner, asking("p")])).values()) in ({"a", "c"}, {"b", "c"})


def test_zone_spread_holds_within_a_cycle() -> None:
    placements = placed(cluster(HOSTS[:3], [asking(f"p{i}", owner="rs", spread=[even(ZONE)]) for i in range(8)]))
    assert sorted(placements.values()) == ["a", "a", "b", "b", "c", "c", "c", "c"]


@pytest.mark.parametrize(
    ("asked", "there", "expected"),
    [
        ({"likes": [(50, to(HOST))]}, [web("w", "b")], "b"),
        ({"likes": [(10, to(HOST)), (90, to(HOST, "db"))]}, [web("w", "b"), web("d", "c", labels=OTHER)], "c"),
        ({"dislikes": [(50, to(ZONE))]}, [web("w", "b")], "c"),
        # the existing pod prefers to be near the new one
        ({}, [web("d", "c", labels=OTHER, likes=[(50, to(HOST))])], "c"),
        ({}, [web("d", "a", labels=OTHER, dislikes=[(50, to(ZONE))])], "c"),
        ({"spread": [even(ZONE, must=False)]}, [web("w", "b")], "c"),
    ],
)
def test_preferences_decide_between_nodes_that_fit(asked: dict[str, Any], there: list[Pod], expected: str) -> None:
    assert placed(cluster(HOSTS[:3], [asking("new", **asked), *there])) == {"new": expected}


def test_preferences_never_block_scheduling() -> None:
    pods = [asking(f"p{i}", dislikes=[(100, to(HOST))], spread=[even("none", must=False)]) for i in range(5)]
    assert len(placed(cluster(HOSTS[:3], pods))) == 5


@pytest.mark.parametrize(
    ("asked", "there", "summary", "detail"),
    [
        ({"near": [to(ZONE, "db")]}, [], "1 node(s) didn't match pod affinity rules", f"none in {ZONE}=x"),
        ({"near": [to("row", "db")]}, [], "1 node(s) didn't match pod affinity rules", "no label row"),
        ({"apart": [to(HOST)]}, [web("w", "a")], "1 node(s) didn't match pod anti-affinity rules", f"some in {HOST}=a"),
        (
            {"labels": OTHER},
            [web("w", "a", apart=[to(HOST, "db")])],
            "1 node(s) didn't satisfy existing pods anti-affinity rules",
            f"anti-affinity in {HOST}=a",
        ),
        (
            {"spread": [even(ZONE, min_domains=2)]},
            [web("w", "a")],
            "1 node(s) didn't match pod topology spread constraints",
            f"1 in {ZONE}=x, 0 elsewhere",
        ),
        (
            {"spread": [even("row")]},
            [],
            "1 node(s) didn't match pod topology spread constraints (missing required label)",
            "no label row",
        ),
    ],
)
def test_every_rejection_has_a_reason_and_a_remedy(
    asked: dict[str, Any], there: list[Pod], summary: str, detail: str
) -> None:
    new, only = asking("new", **asked), host("a", "x")
    made = cluster([only], [new, *there])
    ((_, refusal),) = schedule(waiting(made), made).unschedulable
    assert refusal.message == f"0/1 nodes are available: {summary}."
    assert ClusterEvent.POD_AFFINITY in refusal.retry_events
    store = FakeStore()
    store.put(only, new, *there)
    explanation = explain(store.view(), "default", "new", NOON)
    (wrong,) = (cell for cell in explanation.nodes[0].cells if not cell.ok)
    assert (wrong.detail, bool(wrong.remedy)) == (detail, True)
    assert detail in format_table(explanation, NOON)


def test_pod_changes_trigger_a_retry_of_pods_with_affinity() -> None:
    near = asking("near", labels=OTHER, near=[to(HOST, namespace_selector=labelled(tier="1"))])
    made = cluster(HOSTS, [near])
    assert made.put_pod(web("w", "a")) == ClusterEvent.NONE  # no term has been evaluated yet
    assert placed(made) == {}
    assert ClusterEvent.POD_AFFINITY in made.put_pod(web("v", "b"))
    assert made.put_pod(web("v", "b")) == ClusterEvent.NONE
    # this pod is not on a node yet
    assert made.put_pod(asking("other", labels=OTHER, gates=["g"])) == ClusterEvent.NONE
    made.put(Namespace(metadata=ObjectMeta(name="default", labels={"tier": "1"})))
    assert placed(made)["near"] in ("a", "b")
    assert ClusterEvent.POD_AFFINITY in made.remove_pod("default", "v")
    assert placed(made) == {"near": "a"}


def test_no_evaluator_is_built_without_constraints() -> None:
    made = cluster(HOSTS, [pod("p"), pod("q", on="a")])
    assert not made.affinity.has_constraints
    assert [made.affinity_evaluator(facts) for facts in waiting(made)] == [None]


def test_lower_priority_pod_is_preempted_to_satisfy_anti_affinity() -> None:
    there = [web("w", "a", phase="Running"), web("d", "a", labels=OTHER, phase="Running")]
    made = cluster([host("a")], [asking("new", apart=[to(HOST)], priority=10), *there])
    (nomination,) = schedule(waiting(made), made).nominations
    assert [victim.name for victim in nomination.victims] == ["w"]


def test_pod_required_by_affinity_is_not_preempted() -> None:
    there = [web("w", "a", cpu="4", phase="Running")]
    made = cluster([host("a")], [asking("new", labels=OTHER, cpu="1", near=[to(HOST)], priority=10), *there])
    assert schedule(waiting(made), made).nominations == ()
