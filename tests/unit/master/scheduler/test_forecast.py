"""Where the pods of a drained node would go, and what they would wait for."""

from __future__ import annotations

import pytest

from orchestr8.api import codec
from orchestr8.api.fields import change
from orchestr8.api.pods.pod import PodCondition, PodStatus
from orchestr8.master.scheduler.forecast import forecast
from tests.unit.master.nodes.fakes import FakeStore
from tests.unit.master.scheduler.cluster import NOON, node, pod

READY = PodStatus(phase="Running", conditions=(PodCondition(type="Ready", status="True"),))


def moves(*objects):
    store = FakeStore()
    store.put(node("w1"), *objects)
    view, revision = store.view(), store.view().revision
    result = forecast(view, [node("w1")], view.pods_on("w1"), NOON)
    assert store.view().revision == revision
    return {each.name: each for each in result}


def decoded(kind, name, spec):
    document = {"kind": kind, "metadata": {"name": name, "namespace": "default", "uid": name}, "spec": spec}
    return codec.from_builtins(kind, document)


def web(name, on="w1"):
    made = pod(name, on=on, owner="web")
    return change(made, metadata=change(made.metadata, labels={"app": "web"}), status=READY)


def test_each_pod_takes_the_room_that_the_next_one_lacks():
    leaving = [pod(name, cpu="2", on="w1", owner="web", age=age) for name, age in (("a", 3), ("b", 2), ("c", 1))]
    result = moves(node("w2", cpu="3"), node("w3", cpu="2"), *leaving)
    assert [result[name].node for name in "abc"] == ["w2", "w3", ""]
    assert result["c"].reason.startswith("0/3 nodes are available: 1 node(s) were unschedulable, 2 Insufficient cpu")


def test_an_important_pod_takes_the_place_of_another():
    result = moves(node("w2", cpu="2"), pod("low", cpu="2", on="w2"), pod("a", cpu="2", on="w1", owner="x", priority=9))
    assert (result["a"].node, result["a"].reason) == ("w2", "in place of default/low")


@pytest.mark.parametrize(
    ("leaving", "reason"),
    [
        (pod("a", on="w1"), "no controller makes it again"),
        (pod("a", on="w1", owner="web", phase="Succeeded"), "it has ended"),
        (pod("a", on="w1", owner="web", scheduler="other"), "the scheduler other decides"),
        (pod("a", on="w1", owner="pinned"), "its ReplicaSet names the node w1, where it starts again"),
    ],
)
def test_a_pod_that_our_scheduler_would_not_get_goes_nowhere(leaving, reason):
    pinned = decoded("ReplicaSet", "pinned", {"template": {"spec": {"nodeName": "w1", "containers": []}}})
    result = moves(node("w2"), pinned, leaving)
    assert (result["a"].node, result["a"].reason) == ("", reason)


@pytest.mark.parametrize(
    ("needed", "waits"),
    [
        (1, ["", ""]),
        (2, ["", "budget default/b (3 ready, 2 needed): until another of its pods is ready"]),
        (3, ["budget default/b needs every pod: until it is changed or the workload is scaled up"] * 2),
    ],
)
def test_a_budget_says_until_when_it_holds_a_pod(needed, waits):
    budget = decoded("PodDisruptionBudget", "b", {"minAvailable": needed, "selector": {"matchLabels": {"app": "web"}}})
    result = moves(node("w2"), budget, web("a"), web("b"), web("c", on="w2"))
    assert [result[name].waits_for for name in "ab"] == waits
