"""Tests of how a restored state treats the nodes of the lost cluster."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.api.cluster.node import AWAITS_HOST, Node
from orchestr8.api.core.events import Event
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import REBOOTS_FROM
from orchestr8.master.cluster_backups import recovery
from orchestr8.master.nodes.registration import merged_registration
from orchestr8.master.status.problems.nodes import node_problems
from tests.support.problems.listing import condition, made
from tests.support.store.build import filled, pod

NOW = dt.datetime(2026, 11, 24, tzinfo=dt.UTC)


def node(name, address="10.0.0.1", annotations=(), **spec):
    status = {"conditions": [condition("Ready", "True")], "addresses": [{"type": "InternalIP", "address": address}]}
    return made("Node", name, {"annotations": dict(annotations)}, spec=spec, status=status)


def test_nodes_are_awaited_without_the_reboots_and_warnings_of_the_lost_cluster():
    rebooting = node("m1", annotations={REBOOTS_FROM: "boot"}, unschedulable=True)
    state = filled(rebooting, node("m2", unschedulable=True), made("Event", "probe", type="Warning"))
    recovery.await_hosts(state, NOW, assume_down=True)
    m1, m2 = state.view().list(Node)
    assert (m1.metadata.annotations, m1.spec.unschedulable, m2.spec.unschedulable) == (
        {AWAITS_HOST: "true"},
        None,
        True,
    )
    assert state.view().list(Event) == []
    problem, _ = node_problems(state.view(), NOW)
    assert "since the cluster was restored" in problem.cause
    assert problem.remedy.startswith("orchestr8 token create --name m1  #")
    returned = merged_registration(m1, node("m1"), NOW, "uid")
    assert returned.is_ready and AWAITS_HOST not in returned.metadata.annotations


@pytest.mark.parametrize(
    ("own_name", "master", "address", "removed"),
    [
        ("m1", "m1", "10.0.0.1", ""),
        ("new", "m1", "10.0.0.9", "m1"),
        ("new", "", "10.0.0.1", "m1"),
        ("new", "", "10.0.0.9", ""),
        ("new", "", "192.168.1.2", ""),
    ],
)
def test_only_the_node_of_the_replaced_host_is_removed(own_name, master, address, removed):
    state = filled(node("m1"), node("w1", "192.168.1.2"), node("w2", "192.168.1.2"), pod("web", node="m1"))
    assert recovery.remove_replaced_node(state, [own_name], master, [address]) == removed
    assert {each.metadata.name for each in state.view().list(Node)} == {"m1", "w1", "w2"} - {removed}
    assert len(state.view().list(Pod)) == (not removed)


def test_new_keys_remove_the_nodes_of_all_other_hosts():
    state = filled(node("m1"), node("w1", "192.168.1.2"), pod("web", node="m1"), pod("db", node="w1"))
    assert recovery.remove_other_nodes(state, ["m1"]) == ["w1"]
    assert [each.metadata.name for kind in (Node, Pod) for each in state.view().list(kind)] == ["m1", "web"]
