"""Tests of choosing the node that works on an NFS export."""

from __future__ import annotations

import pytest

from orchestr8.api.cluster.node import Node, NodeCondition, NodeStatus
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.nas import NFS_FEATURE, NfsExport
from orchestr8.api.well_known import DRIVER_PROBLEM_CONDITION
from orchestr8.master.storage.access.serving_nodes import node_for_export

NOT_RESPONDING = "NFS server nas is not responding, so the pods that use it are blocked"


def node(name, servers=None, message=""):
    problem = [NodeCondition(type=DRIVER_PROBLEM_CONDITION, status="True", message=message)] if message else []
    conditions = (NodeCondition(type="Ready", status="True"), *problem)
    status = NodeStatus(conditions=conditions, declared_features=(NFS_FEATURE,), unreachable_nfs_servers=servers)
    return Node(metadata=ObjectMeta(name=name), status=status)


@pytest.mark.parametrize(
    ("servers", "message", "chosen"),
    [
        (("nas",), "any wording", "w2"),
        (("nas2",), NOT_RESPONDING, "w1"),
        ((), NOT_RESPONDING, "w1"),
        (None, NOT_RESPONDING, "w1"),
        (None, "", "w1"),
    ],
)
def test_node_that_cannot_reach_the_server_is_avoided(servers, message, chosen):
    nodes = [node("w1", servers, message), node("w2")]
    assert node_for_export(NfsExport("nas", "/data"), nodes).metadata.name == chosen
