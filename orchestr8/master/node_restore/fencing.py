"""Fence a lost node for the duration of its restore. Pure.

The fence has its StatefulSet pods replaced, and keeps pods off the node if it returns while its volumes are restored.
Afterwards nothing refers to the node's old pods and copies, so it may join again without a further command.
"""

from __future__ import annotations

import datetime as dt

from msgspec.structs import replace

from orchestr8.api.cluster.node import Node, Taint
from orchestr8.api.operation import Operation
from orchestr8.api.well_known import OUT_OF_SERVICE_TAINT
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.storage.access.lock_steps import mark_of, put_step
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds


def lost_node_name(operation: Operation) -> str:
    return operation.spec.target.removeprefix("node/")


def is_fenced(node: Node) -> bool:
    return any(each.key == OUT_OF_SERVICE_TAINT for each in node.spec.taints)


def fence_step(view: View, operation: Operation, now: dt.datetime) -> TransactionStep | None:
    node = view.get(Node, "", lost_node_name(operation))
    if node is None or is_fenced(node):
        return None
    value = mark_of("restore", operation)
    taint = Taint(key=OUT_OF_SERVICE_TAINT, value=value, effect="NoExecute", time_added=to_seconds(now))
    return _with_taints(node, (*node.spec.taints, taint))


def unfence_step(view: View, operation: Operation) -> TransactionStep | None:
    """Remove the operation's own fence. One that a user has set stays."""
    node, own = view.get(Node, "", lost_node_name(operation)), (OUT_OF_SERVICE_TAINT, mark_of("restore", operation))
    if node is None:
        return None
    others = tuple(each for each in node.spec.taints if (each.key, each.value) != own)
    return _with_taints(node, others) if others != node.spec.taints else None


def _with_taints(node: Node, taints: tuple[Taint, ...]) -> TransactionStep:
    return put_step([replace(node, spec=replace(node.spec, taints=taints))])
