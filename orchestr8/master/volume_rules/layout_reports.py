"""Record which nodes store a volume in the layout of an earlier release. Only nodes can tell. Pure."""

from __future__ import annotations

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.layout import layout_of, outdated_layout_nodes, with_outdated_layout_nodes
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.volume_rules.space import is_stored_on
from orchestr8.store.view import View


def with_layout_report(view: View, volume: PersistentVolume, node: str, *, is_outdated: bool) -> PersistentVolume:
    """Return the volume with a node's report. Only a node that stores the volume can mark it."""
    others = outdated_layout_nodes(volume) - {node}
    is_marked = is_outdated and _has_copy(view, volume, node)
    return with_outdated_layout_nodes(volume, others | {node} if is_marked else others)


def needs_conversion(view: View, volume: PersistentVolume) -> bool:
    return any(_has_copy(view, volume, node) for node in outdated_layout_nodes(volume))


def _has_copy(view: View, volume: PersistentVolume, name: str) -> bool:
    node = view.get(Node, "", name)
    return node is not None and is_stored_on(volume, node) and bool(layout_of(volume).fs_type)
