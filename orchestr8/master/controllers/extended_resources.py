"""Offer pods the extended resources that somebody has written into a node's capacity. Pure.

Source: Kubernetes, "Advertise Extended Resources for a Node", where the kubelet does this.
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
    """Plan one node: of such resources, allocatable has what capacity has."""
    node = view.get(Node, "", key.name)
    if node is None or not _lags(node):
        return NOTHING
    status = node.status
    before = advertised(node, status.allocatable)
    own = {name: amount for name, amount in status.allocatable.items() if name not in before}
    allocatable = own | advertised(node, status.capacity)
    return Plan((UpdateStatus(change(node, status=change(status, allocatable=allocatable))),))


def affected(changed: Change, view: View) -> Iterator[Key]:
    if changed.after is not None and isinstance(node := changed.after.obj, Node) and _lags(node):
        yield changed.key


def all_keys(view: View) -> Iterator[Key]:
    return (stored.key for stored in view.stored_list("Node"))


def _lags(node: Node) -> bool:
    status = node.status
    # Without any allocatable the scheduler goes by the capacity.
    return bool(status.allocatable) and advertised(node, status.capacity) != advertised(node, status.allocatable)
