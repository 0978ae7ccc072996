"""Copy the extended resources that a user has added to a node's capacity into its allocatable. Pure.

Source: Kubernetes, "Advertise Extended Resources for a Node". There the kubelet does this.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.cluster.extended_resources import advertised
from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.master.controllers import Moment
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, UpdateStatus
from orchestr8.store.view import Change, View


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one node, so that its allocatable has the same extended resources as its capacity."""
    node = view.get(Node, "", key.name)
    if node is None or not _is_out_of_sync(node):
        return NOTHING
    status = node.status
    before = advertised(node, status.allocatable)
    own = {name: amount for name, amount in status.allocatable.items() if name not in before}
    allocatable = own | advertised(node, status.capacity)
    return Plan((UpdateStatus(change(node, status=change(status, allocatable=allocatable))),))


def affected(changed: Change, view: View) -> Iterator[Key]:
    if changed.after is not None and isinstance(node := changed.after.obj, Node) and _is_out_of_sync(node):
        yield changed.key


def all_keys(view: View) -> Iterator[Key]:
    return (stored.key for stored in view.stored_list("Node"))


def _is_out_of_sync(node: Node) -> bool:
    status = node.status
    # If allocatable is empty, the scheduler uses the capacity.
    return bool(status.allocatable) and advertised(node, status.capacity) != advertised(node, status.allocatable)
