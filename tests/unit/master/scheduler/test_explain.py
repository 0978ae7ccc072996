"""Tests of ``orchestr8 why``, which lists every node with its failed filters and suggests fixes."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.api.cluster.node import Taint
from orchestr8.api.pods.pod import NodeSelectorRequirement, NodeSelectorTerm
from orchestr8.errors import NotFound
from orchestr8.master.scheduler.cycle import schedule
from orchestr8.master.scheduler.explain import explain, format_table
from orchestr8.master.scheduler.framework import ClusterEvent
from tests.support.nodes.fakes import FakeStore
from tests.support.scheduler.cluster import NOON, cluster, node, pod, waiting


def stored(*objects: object) -> FakeStore:
    store = FakeStore()
    store.put(*objects)
    return store


def test_table_shows_failed_filters_and_hints_for_every_node() -> None:
    store = stored(
        node("w1", cpu="4", labels={"disk": "ssd"}),
        node("w2", cpu="4", labels={"disk": "hdd"}),
        node("m1", cpu="1", taints=[Taint(key="master", effect="NoSchedule")], cordoned=True),
        pod("busy", cpu="3600m", on="w1"),
        pod("web", cpu="2", memory="1Gi", selector={"disk": "ssd"}),
    )
    explanation = explain(store.view(), "default", "web", NOON)
    assert explanation.state == "Pending"
    text = format_table(explanation, NOON + dt.timedelta(minutes=3))
    assert text.splitlines() == [
        "Pending 3 m: 0 of 3 nodes fit.",
        "NODE  ready  cordon      taint                selector disk=ssd  cpu 2       memory 1Gi  pods     score",
        "m1    ✓      ✗ cordoned  ✗ master:NoSchedule  ✗ no label disk    ✗ 1 free    ✓ 8Gi       ✓ 0/110  -",
        "w1    ✓      ✓           ✓                    ✓                  ✗ 0.4 free  ✓ 8Gi       ✓ 1/110  -",
        "w2    ✓      ✓           ✓                    ✗ has disk=hdd     ✓ 4         ✓ 8Gi       ✓ 0/110  -",
        "Would fit if:  w1 had 1.6 more cpu | orchestr8 label node w2 disk=ssd",
    ]


def test_hint_combines_two_failures_but_not_more() -> None:
    store = stored(
        node("near", cordoned=True, cpu="1"),
        node("far", cordoned=True, cpu="1", memory="1Gi", ready=False),
        pod("web", cpu="2", memory="2Gi"),
    )
    assert explain(store.view(), "default", "web", NOON).hints == ("orchestr8 uncordon near and near had 1 more cpu",)


def test_hint_for_a_node_under_pressure_names_the_resource() -> None:
    full = Taint(key="node.kubernetes.io/disk-pressure", effect="NoSchedule")
    store = stored(node("w1", taints=[full]), pod("web"))
    assert explain(store.view(), "default", "web", NOON).hints == ("w1 had more free disk space",)


def test_pod_pinned_to_a_node_gets_no_hints_about_other_nodes() -> None:
    only = NodeSelectorRequirement(key="metadata.name", operator="In", values=("full",))
    wanted = [NodeSelectorTerm(match_fields=(only,))]
    store = stored(node("full", cpu="1"), node("other"), pod("log", cpu="2", required=wanted))
    assert explain(store.view(), "default", "log", NOON).hints == ("full had 1 more cpu",)


def test_bound_pod_is_scored_as_if_it_were_pending() -> None:
    store = stored(node("a", cpu="2"), node("b", cpu="4"), pod("web", cpu="2", on="a"))
    explanation = explain(store.view(), "default", "web", NOON)
    assert explanation.state == "Bound"
    assert "on node a; 2 of 2 nodes would fit" in explanation.headline
    assert [answer.node for answer in explanation.nodes] == ["b", "a"]
    assert explanation.nodes[0].scores.keys() == {"taints", "image", "free"}
    assert explanation.hints == ()


def test_gates_are_named() -> None:
    store = stored(node("a"), pod("web", gates=["example.com/quota"]))
    explanation = explain(store.view(), "default", "web", NOON)
    assert (explanation.state, explanation.headline) == (
        "Gated",
        "blocked by its scheduling gates: example.com/quota.",
    )


def test_cluster_without_nodes_suggests_joining_one() -> None:
    text = format_table(explain(stored(pod("web")).view(), "default", "web", NOON), NOON)
    assert text == (
        "Pending 0 s: no nodes available to schedule pods: no worker has joined yet (orchestr8 token create)."
    )


def test_missing_pod_raises_not_found() -> None:
    with pytest.raises(NotFound, match='pod "web" not found'):
        explain(stored().view(), "default", "web", NOON)


def test_message_aggregates_reasons_and_lists_retry_events() -> None:
    made = cluster(
        [node("a", cpu="1"), node("b", cpu="1", cordoned=True), node("c", labels={"disk": "hdd"})],
        [pod("web", cpu="2", selector={"disk": "ssd"})],
    )
    ((_, refusal),) = schedule(waiting(made), made).unschedulable
    assert refusal.message == (
        "0/3 nodes are available: 1 node(s) were unschedulable, 2 Insufficient cpu, "
        "3 node(s) didn't match Pod's node affinity/selector."
    )
    assert refusal.retry_events == (
        ClusterEvent.NODE_ADDED
        | ClusterEvent.NODE_TAINTS
        | ClusterEvent.NODE_LABELS
        | ClusterEvent.NODE_CAPACITY
        | ClusterEvent.POD_REMOVED
    )
