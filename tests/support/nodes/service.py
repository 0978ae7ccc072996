"""Helpers that register a node and build its status reports."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec

from orchestr8.api.cluster.node import Node, NodeAddress, NodeCondition, NodeStatus, NodeSystemInfo
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.status import PodStatus
from orchestr8.rpc.connection import RpcConnection

NOON = dt.datetime(2026, 1, 1, 12, tzinfo=dt.UTC)


def sent_node(name: str, **labels: str) -> Node:
    return Node(
        metadata=ObjectMeta(name=name, labels=labels),
        status=NodeStatus(
            addresses=(NodeAddress(type="InternalIP", address="10.0.0.9"),),
            capacity={"cpu": "4", "memory": "8Gi", "pods": "110"},
            allocatable={"cpu": "4", "memory": "7Gi", "pods": "110"},
            conditions=(NodeCondition(type="Ready", status="True", last_heartbeat_time=NOON),),
            node_info=NodeSystemInfo(operating_system="linux", architecture="amd64", boot_id="b1"),
        ),
    )


async def register(worker: RpcConnection, node: Node | None = None) -> Any:
    return await worker.call("node.register", {"node": codec.encode(node or sent_node("w1"))})


def status(name: str, uid: str | None = None, **fields: Any) -> dict[str, Any]:
    body = msgspec.json.encode(PodStatus(**fields))
    return {"namespace": "default", "name": name, "uid": uid or f"uid-{name}", "status": body}
