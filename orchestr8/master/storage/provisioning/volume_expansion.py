"""Expand a volume of a built-in provisioner when its claim requests or is granted more space. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from datetime import datetime
from typing import NamedTuple

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.claim import PersistentVolumeClaim, PersistentVolumeClaimCondition
from orchestr8.api.storage.growth import allocated_bytes, allocated_size, grows_on_node
from orchestr8.api.storage.layout import VolumeLayout, layout_of
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, node_of
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules import space as volume_space
from orchestr8.util.clock import to_seconds


class Expansion(NamedTuple):
    """The updated volume, and the type, reason and message of an event for its claim."""

    volume: PersistentVolume
    event: tuple[str, str, str] | None = None


def expand(
    claim: PersistentVolumeClaim,
    volume: PersistentVolume,
    storage_class: StorageClass | None,
    nodes: Iterable[Node],
    all_volumes: Collection[PersistentVolume],
) -> Expansion:
    """Expand the volume to the claim's allocated size, if the class and the nodes' disks allow it.

    A directory has no fixed size, so its capacity changes at once. A file system is only marked, which reserves the
    space, and its capacity changes after the node has grown it (master/storage/snapshots/).
    """
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key != rules.GROW_TO}
    unmarked, size = with_metadata(volume, annotations=annotations), allocated_size(claim)
    is_allowed = storage_class is not None and storage_class.allow_volume_expansion
    if not is_allowed or allocated_bytes(claim) <= rules.capacity_bytes(volume):
        return Expansion(unmarked)
    if problem := _space_problem(claim, volume, nodes, all_volumes):
        return Expansion(unmarked, ("Warning", "VolumeResizeFailed", problem))
    if layout_of(volume).fs_type:
        marked = with_metadata(volume, annotations={**annotations, rules.GROW_TO: size})
        return Expansion(marked, ("Normal", "Resizing", f"the volume is being resized to {size}"))
    resized = change(unmarked, spec=change(volume.spec, capacity={**volume.spec.capacity, "storage": size}))
    return Expansion(resized, ("Normal", "FileSystemResizeSuccessful", f"the volume was resized to {size}"))


def with_resizing(claim: PersistentVolumeClaim, volume: PersistentVolume, now: datetime) -> PersistentVolumeClaim:
    """Return the claim with the condition Resizing while its volume waits to be grown, and otherwise without it."""
    is_resizing = rules.GROW_TO in volume.metadata.annotations
    conditions = tuple(each for each in claim.status.conditions if each.type != "Resizing")
    if is_resizing == (conditions != claim.status.conditions):
        return claim
    if is_resizing:
        since = to_seconds(now)
        conditions += (PersistentVolumeClaimCondition(type="Resizing", status="True", last_transition_time=since),)
    return change(claim, status=change(claim.status, conditions=conditions))


def resizing_since(claim: PersistentVolumeClaim) -> datetime | None:
    return next((each.last_transition_time for each in claim.status.conditions if each.type == "Resizing"), None)


def _space_problem(
    claim: PersistentVolumeClaim,
    volume: PersistentVolume,
    nodes: Iterable[Node],
    all_volumes: Collection[PersistentVolume],
) -> str:
    """Return a message if a node that stores the volume lacks the free space to expand it, or ""."""
    if volume_export(volume) is not None:
        return ""
    requested = VolumeLayout(fs_type=layout_of(volume).fs_type, size_bytes=allocated_bytes(claim))
    holders = [node for node in nodes if volume_space.is_stored_on(volume, node)]
    needed = (volume_space.needed_bytes(requested, node, is_elastic=grows_on_node(volume)) for node in holders)
    extra_bytes = max(needed, default=requested.reserved_bytes) - volume_space.promised_bytes(volume)
    full = [node.metadata.name for node in holders if volume_space.free_bytes(all_volumes, node) < extra_bytes]
    if extra_bytes <= 0 or (holders and not full):
        return ""
    name = full[0] if full else node_of(volume)
    return f"node {name} does not have another {quantity.format_bytes(extra_bytes)} free for volumes"
