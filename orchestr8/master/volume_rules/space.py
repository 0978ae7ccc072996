"""Account for the disk space that volumes reserve on nodes. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.replication import read_replication
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.volume_rules import matching as rules


def second_copy_node(volume: PersistentVolume) -> str:
    """Return the name of the node with the secondary copy of a replicated volume, or ""."""
    record = read_replication(volume)
    return record.secondary if record is not None else ""


def is_stored_on(volume: PersistentVolume, node: Node) -> bool:
    """Return whether the volume, or a copy of it, reserves space on the node."""
    is_here = storage.node_of(volume) == rules.hostname_of(node) or second_copy_node(volume) == node.metadata.name
    return is_here and storage.is_locally_provisioned(volume)


def reserved_bytes(volumes: Iterable[PersistentVolume], node: Node) -> int:
    return sum(rules.target_layout(volume).reserved_bytes for volume in volumes if is_stored_on(volume, node))


def free_bytes(volumes: Iterable[PersistentVolume], node: Node) -> int:
    return rules.disk_bytes(node) - reserved_bytes(volumes, node)
