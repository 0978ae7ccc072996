"""Tests of the taints that are derived from a node's conditions."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from orchestr8.api.cluster.node import Node, NodeCondition, NodeSpec, NodeStatus, Taint
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.well_known import NOT_READY_TAINT, UNREACHABLE_TAINT
from orchestr8.master.controllers.node.node_lifecycle import desired_taints
from tests.support.controllers.cluster import EPOCH

PREFIX = "node.kubernetes.io"
MINE = Taint(key="gpu", value="yes", effect="NoSchedule")


def node(*taints: Taint, **conditions: Any) -> Node:
    node_conditions = tuple(NodeCondition(type=type_, status=status) for type_, status in conditions.items())
    return Node(
        metadata=ObjectMeta(name="w1"), spec=NodeSpec(taints=taints), status=NodeStatus(conditions=node_conditions)
    )


def keys(subject: Node) -> set[tuple[str, str]]:
    return {(taint.key, taint.effect) for taint in desired_taints(subject, EPOCH)}


@pytest.mark.parametrize(
    ("conditions", "taints"),
    [
        ({"Ready": "True"}, set()),
        ({"Ready": "False"}, {(NOT_READY_TAINT, "NoSchedule"), (NOT_READY_TAINT, "NoExecute")}),
        ({"Ready": "Unknown"}, {(UNREACHABLE_TAINT, "NoSchedule"), (UNREACHABLE_TAINT, "NoExecute")}),
        ({}, {(NOT_READY_TAINT, "NoSchedule"), (NOT_READY_TAINT, "NoExecute")}),
        ({"Ready": "True", "MemoryPressure": "True"}, {(f"{PREFIX}/memory-pressure", "NoSchedule")}),
        ({"Ready": "True", "DiskPressure": "True"}, {(f"{PREFIX}/disk-pressure", "NoSchedule")}),
        (
            {"Ready": "True", "PIDPressure": "True", "DiskPressure": "False", "MemoryPressure": "Unknown"},
            {(f"{PREFIX}/pid-pressure", "NoSchedule")},
        ),
    ],
)
def test_conditions_become_taints(conditions: dict[str, str], taints: set[tuple[str, str]]) -> None:
    assert keys(node(**conditions)) == taints
    assert keys(node(MINE, **conditions)) == taints | {("gpu", "NoSchedule")}


def test_taint_keeps_its_timestamp_until_its_condition_clears() -> None:
    pressed = node(MINE, Ready="True", MemoryPressure="True")
    tainted = msgspec.structs.replace(pressed, spec=NodeSpec(taints=desired_taints(pressed, EPOCH)))
    assert desired_taints(tainted, EPOCH.replace(year=2030)) == tainted.spec.taints
    calm = node(*tainted.spec.taints, Ready="True", MemoryPressure="False")
    assert desired_taints(calm, EPOCH) == (MINE,)
