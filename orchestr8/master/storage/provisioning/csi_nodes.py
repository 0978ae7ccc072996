"""Create a CSINode for each node, as the kubelet does. Pure.

Provisioners look it up even on nodes without a driver. It starts with no drivers and is deleted with its node. Changes
made by other clients are preserved.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import ObjectMeta, OwnerReference
from orchestr8.api.storage.csi import CSINode
from orchestr8.master.controllers import Moment
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan
from orchestr8.store.view import Change, View


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the CSINode of one node."""
    node = view.get(Node, "", key.name)
    if node is None or node.metadata.deletion_timestamp is not None or view.get(CSINode, "", key.name) is not None:
        return NOTHING
    owner = OwnerReference(api_version=node.api_version, kind=node.kind, name=key.name, uid=node.metadata.uid)
    return Plan((Create(CSINode(metadata=ObjectMeta(name=key.name, owner_references=(owner,)))),))


def affected(changed: Change, view: View) -> Iterator[Key]:
    if changed.before is None or changed.after is None:
        yield Key("CSINode", "", changed.key.name)


def all_keys(view: View) -> Iterator[Key]:
    return (Key("CSINode", "", stored.key.name) for stored in view.stored_list("Node"))
