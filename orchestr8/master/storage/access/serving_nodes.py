"""Choose the node that works on the data of a volume that is not on any node's disk. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.api.cluster.node import Node
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.layout import RESTIC_FEATURE
from orchestr8.api.storage.nas import NFS_FEATURE, NfsExport, class_export, volume_export
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.master.volume_rules.matching import allows_node, is_reachable_from, node_holding
from orchestr8.master.volume_rules.volume_backups import claim_of
from orchestr8.store.view import View

NO_NFS_NODE = "no ready node can manage NFS volumes: add or upgrade a worker"


def node_serving(view: View, volume: PersistentVolume) -> Node | None:
    """Return the node that holds a local volume, or a ready node that can reach an NFS or CSI volume.

    Nodes that already have access to the data are preferred, so that its repository's password reaches few nodes.
    """
    nodes, export = view.list(Node), volume_export(volume)
    if export is None and volume.spec.csi is None:
        return node_holding(volume, nodes)
    reachable = [node for node in nodes if node.is_ready and is_reachable_from(volume, node)]
    with_access = _nodes_with_access(view, volume)
    reachable.sort(key=lambda node: with_access.get(node.metadata.name, len(with_access)))
    return node_for_export(export, reachable) if export is not None else min(reachable, key=_lacks_restic, default=None)


def holds_volume(view: View, volume: PersistentVolume, node: Node) -> bool:
    """Return whether the node stores the volume or, for NFS and CSI, has it mounted or made its last backup."""
    if volume_export(volume) is None and volume.spec.csi is None:
        return node_holding(volume, (node,)) is not None
    return node.metadata.name in _nodes_with_access(view, volume)


def _nodes_with_access(view: View, volume: PersistentVolume) -> dict[str, int]:
    """Rank the nodes of the volume's pods, followed by the node of its last backup."""
    claim, last = claim_of(view, volume), read_backup_status(volume).last
    pods = view.list(Pod, claim.metadata.namespace) if claim is not None else ()
    names = [
        pod.spec.node_name for pod in pods if claim and not pod.has_finished and uses_claim(pod, claim.metadata.name)
    ]
    names.append(last.node if last is not None else "")
    return {name: rank for rank, name in enumerate(dict.fromkeys(filter(None, names)))}


def node_for_export(export: NfsExport, nodes: Iterable[Node]) -> Node | None:
    """Return a ready node, preferably one that has not just failed to reach the server."""

    def rank(node: Node) -> tuple[bool, bool]:
        return _cannot_reach(node, export.server), _lacks_restic(node)

    capable = (node for node in nodes if node.is_ready and NFS_FEATURE in node.status.declared_features)
    return min(capable, key=rank, default=None)


def known_exports(view: View) -> list[tuple[NfsExport, Node | None]]:
    """Return each export of a class or volume once, with the node that should work on it."""
    found: dict[str, tuple[NfsExport, Node | None]] = {}
    for storage_class in view.list(StorageClass):
        if (export := class_export(storage_class)) is not None:
            allowed = (node for node in view.list(Node) if allows_node(storage_class, node))
            found[export.address] = export, node_for_export(export, allowed)
    for volume in view.list(PersistentVolume):
        if (export := volume_export(volume)) is not None and export.address not in found:
            found[export.address] = export, node_serving(view, volume)
    return list(found.values())


def _cannot_reach(node: Node, server: str) -> bool:
    return server in (node.status.unreachable_nfs_servers or ())


def _lacks_restic(node: Node) -> bool:
    return RESTIC_FEATURE not in node.status.declared_features
