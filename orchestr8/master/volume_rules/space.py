"""Account for the disk space that volumes reserve on nodes. Pure.

A volume reserves its size, unless it is thin and grows by itself. The size of such a volume promises nothing, and its
copies share their blocks, so only the spare space that the node measures says whether more data fits.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import BTRFS, THIN_FEATURE, VolumeLayout
from orchestr8.api.storage.replication import read_replication
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.limits import MIB
from orchestr8.master.volume_rules import matching as rules

EMPTY_VOLUME_BYTES = 64 * MIB
_BEYOND_SPARE_BYTES = 512 * MIB  # a node reports less than it has, and a small restore must work on a crowded disk


def second_copy_node(volume: PersistentVolume) -> str:
    """Return the name of the node with the secondary copy of a replicated volume, or ""."""
    record = read_replication(volume)
    return record.secondary if record is not None else ""


def is_stored_on(volume: PersistentVolume, node: Node) -> bool:
    """Return whether the volume, or a copy of it, reserves space on the node."""
    is_here = storage.node_of(volume) == rules.hostname_of(node) or second_copy_node(volume) == node.metadata.name
    return is_here and storage.is_locally_provisioned(volume)


def is_thin(layout: VolumeLayout, features: Collection[str]) -> bool:
    """Return whether a node with these features stores such a volume thinly, unless it is replicated."""
    return layout.fs_type == BTRFS and THIN_FEATURE in features


def needed_bytes(layout: VolumeLayout, node: Node, *, is_elastic: bool) -> int:
    """Return what a new volume would reserve on the node. It ``is_elastic`` if it grows and is not replicated.

    A size that the whole disk could never hold counts in full, so that the claim is refused.
    """
    is_free = is_elastic and is_thin(layout, node.status.declared_features)
    return EMPTY_VOLUME_BYTES if is_free and layout.size_bytes <= rules.disk_bytes(node) else layout.reserved_bytes


def promised_bytes(volume: PersistentVolume) -> int:
    """Return what a volume reserves on each node that stores it."""
    if growth.grows_on_node(volume) and read_replication(volume) is None:
        return EMPTY_VOLUME_BYTES
    return rules.target_layout(volume).reserved_bytes


def has_spare(node: Node, data_bytes: int) -> bool:
    """Return whether that much more data fits on the node's disk, as far as the node has reported."""
    spare_bytes = growth.spare_disk_bytes(node)
    return spare_bytes is None or data_bytes <= spare_bytes + _BEYOND_SPARE_BYTES


def recorded_use_bytes(volume: PersistentVolume) -> int:
    """Return about what a volume that grows on its node holds with its snapshots, and 0 for any other."""
    request = growth.read_request(volume)
    return request.size_bytes if request is not None and request.is_record else 0


def reserved_bytes(volumes: Iterable[PersistentVolume], node: Node) -> int:
    return sum(promised_bytes(volume) for volume in volumes if is_stored_on(volume, node))


def free_bytes(volumes: Iterable[PersistentVolume], node: Node) -> int:
    return rules.disk_bytes(node) - reserved_bytes(volumes, node)
