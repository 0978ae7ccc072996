"""Decide how large a claim may become, and choose the class of a claim that names none. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from shlex import quote
from typing import NamedTuple

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.machinery import quantity
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, VolumeResourceRequirements
from orchestr8.api.storage.layout import BTRFS, VolumeLayout, layout_of
from orchestr8.api.storage.replication import is_replicated_class, read_replication
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, class_of
from orchestr8.api.well_known import AUTO_GROW_LIMIT
from orchestr8.master.policy.namespace_limits import limit_ranges
from orchestr8.master.policy.namespace_limits.quota_enforcement import QuotaCharges
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules import space as volume_space
from orchestr8.store.view import View

_MIB = 1 << 20
_STEP_BYTES_MIN = 32 * _MIB  # a smaller step is not worth a resize
_FIRST_SIZE_BYTES = 512 * _MIB  # a smaller volume that is not thin would have to grow before its first write


class GrowthObstacle(NamedTuple):
    cause: str
    remedy: str


def disk_obstacle(claim: PersistentVolumeClaim, holder: str) -> GrowthObstacle:
    meta = claim.metadata
    return GrowthObstacle(
        f"node {holder} has too little free disk space",
        f"orchestr8 volume list -A  # then free space on {holder}: delete files or clones, empty the trash "
        "with `orchestr8 volume purge`, or run "
        f"`orchestr8 volume move {quote(meta.name)} -n {meta.namespace} --to NODE --stop-pods`",
    )


@dataclass(frozen=True)
class SizeLimits:
    """The limits on the size of a claim's file system.

    ``stored`` is the claim as the quotas have counted it, and ``claim`` has the class that it will have. ``held_bytes``
    is the space that the volume keeps using on each of ``nodes``, which is 0 if its data gets a new file system.
    """

    view: View
    stored: PersistentVolumeClaim
    claim: PersistentVolumeClaim
    fs_type: str
    nodes: Sequence[Node]
    other_volumes: Collection[PersistentVolume]
    held_bytes: int = 0
    is_replicated: bool = False

    def obstacle(self, size_bytes: int) -> GrowthObstacle | None:
        """Return what keeps the claim from having this size, or None."""
        meta, sized = self.claim.metadata, with_allocation(self.claim, size_bytes)
        if size_bytes > growth.allocated_bytes(self.claim) and (found := self._policy_obstacle(size_bytes)):
            return found
        if problem := QuotaCharges(self.view).charge(self.stored, sized):
            return GrowthObstacle(problem, f"orchestr8 edit resourcequota -n {meta.namespace}  # raise the quota")
        layout = VolumeLayout(fs_type=self.fs_type, size_bytes=size_bytes)
        for node in self.nodes:
            if not volume_space.is_thin(layout, node.status.declared_features) or self.is_replicated:
                fits = layout.reserved_bytes <= self._room_bytes(node)
            elif growth.grows(self.claim):
                fits = size_bytes <= rules.disk_bytes(node)
            else:
                fits = layout.reserved_bytes <= volume_space.free_bytes(self.other_volumes, node)
            if not fits:
                return disk_obstacle(self.claim, node.metadata.name)
        return None

    def largest(self, size_bytes: int, wanted_bytes: int) -> int:
        """Return the permitted size that is closest to ``wanted_bytes``, or ``size_bytes`` if it cannot be raised."""
        if self.obstacle(wanted_bytes) is None:
            return wanted_bytes
        if self.obstacle(size_bytes + _STEP_BYTES_MIN) is not None:
            return size_bytes
        permitted, refused = size_bytes // _MIB, wanted_bytes // _MIB
        while refused - permitted > 1:
            middle = (permitted + refused) // 2
            permitted, refused = (permitted, middle) if self.obstacle(middle * _MIB) else (middle, refused)
        return max(permitted * _MIB, size_bytes)

    def obstacle_to_growth(self, size_bytes: int) -> GrowthObstacle | None:
        """Return what keeps a volume of this size from taking even the smallest step, or None."""
        return self.obstacle(size_bytes + _STEP_BYTES_MIN)

    def _policy_obstacle(self, size_bytes: int) -> GrowthObstacle | None:
        claim, meta = self.claim, self.claim.metadata
        limit = meta.annotations.get(AUTO_GROW_LIMIT)
        if limit is not None and not (quantity.is_valid(limit) and size_bytes <= quantity.memory_bytes(limit)):
            return GrowthObstacle(
                f"its annotation {AUTO_GROW_LIMIT} is {limit}",
                f"orchestr8 annotate pvc/{quote(meta.name)} -n {meta.namespace} {AUTO_GROW_LIMIT}-  # or set a higher "
                "limit",
            )
        name = class_of(claim) or ""
        storage_class = self.view.get(StorageClass, "", name)
        if storage_class is None or not storage_class.allow_volume_expansion:
            return GrowthObstacle(
                f'storageclass "{name}" does not allow expansion',
                f"orchestr8 edit storageclass/{quote(name)}  # set allowVolumeExpansion: true",
            )
        resources = VolumeResourceRequirements(requests={"storage": quantity.format_bytes(size_bytes)})
        if problem := limit_ranges.problem(change(claim, spec=change(claim.spec, resources=resources)), self.view):
            return GrowthObstacle(problem, f"orchestr8 edit limitrange -n {meta.namespace}  # raise the maximum")
        return None

    def _room_bytes(self, node: Node) -> int:
        """Return how much of the node's disk the volume may use in total.

        Images, logs and directories use space that no claim accounts for, so the node's own measurement also applies.
        """
        unallocated_bytes = volume_space.free_bytes(self.other_volumes, node)
        spare_bytes = growth.spare_disk_bytes(node)
        if spare_bytes is None:
            return unallocated_bytes
        promised_bytes = sum(
            _unreserved_bytes(each) for each in self.other_volumes if volume_space.is_stored_on(each, node)
        )
        return min(unallocated_bytes, self.held_bytes + spare_bytes - promised_bytes)


def _unreserved_bytes(volume: PersistentVolume) -> int:
    """Return the space that a file system has been granted, but has not taken from its node's disk yet."""
    target = rules.target_layout(volume)
    is_created = storage.DIRECTORY_CREATED in volume.metadata.annotations
    if not target.fs_type or growth.grows_on_node(volume):
        return 0
    return target.reserved_bytes - (layout_of(volume).reserved_bytes if is_created else 0)


def with_allocation(claim: PersistentVolumeClaim, size_bytes: int) -> PersistentVolumeClaim:
    """Return the claim with at least this granted size."""
    if size_bytes <= growth.allocated_bytes(claim):
        return claim
    allocated = {"storage": quantity.format_bytes(size_bytes)}
    return change(claim, status=change(claim.status, allocated_resources=allocated))


def limits_in_place(
    view: View, claim: PersistentVolumeClaim, volume: PersistentVolume, volumes: Collection[PersistentVolume]
) -> SizeLimits:
    """Return the limits on growing a volume where it is. Both copies of a replicated volume grow."""
    layout = layout_of(volume)
    nodes = [node for node in view.list(Node) if volume_space.is_stored_on(volume, node)]
    others = [each for each in volumes if each.metadata.name != volume.metadata.name]
    is_replicated = read_replication(volume) is not None
    return SizeLimits(view, claim, claim, layout.fs_type, nodes, others, layout.reserved_bytes, is_replicated)


def has_record(volume: PersistentVolume) -> bool:
    """Return whether the volume's node grows it by itself, and has reported its use."""
    request = growth.read_request(volume)
    is_recorded = request is not None and request.is_record
    return is_recorded and growth.grows_on_node(volume) and read_replication(volume) is None


def follow_use(
    view: View, claim: PersistentVolumeClaim, volume: PersistentVolume, volumes: Collection[PersistentVolume]
) -> PersistentVolumeClaim:
    """Return the claim with the size that its volume uses, at least its request, and within its limits."""
    size_bytes, requested_bytes = growth.allocated_bytes(claim), rules.requested_bytes(claim)
    used_bytes = volume_space.recorded_use_bytes(volume)
    if used_bytes > size_bytes:
        return with_allocation(claim, limits_in_place(view, claim, volume, volumes).largest(size_bytes, used_bytes))
    if max(used_bytes, requested_bytes) == size_bytes:
        return claim
    return with_allocation(change(claim, status=change(claim.status, allocated_resources={})), used_bytes)


def grant_growth(
    view: View, claim: PersistentVolumeClaim, volume: PersistentVolume, volumes: Collection[PersistentVolume]
) -> PersistentVolumeClaim:
    """Return the claim with as much of its volume's space request as the limits allow."""
    if not growth.grows(claim) or not layout_of(volume).fs_type:
        return claim
    size_bytes, request = rules.capacity_bytes(volume), growth.read_request(volume)
    claim = with_allocation(claim, size_bytes)  # a restore or move may have enlarged the volume
    if request is None or request.is_record or request.size_bytes <= size_bytes:
        return claim
    if rules.GROW_TO in volume.metadata.annotations:
        return claim
    return with_allocation(claim, limits_in_place(view, claim, volume, volumes).largest(size_bytes, request.size_bytes))


class ClassChoice(NamedTuple):
    """A claim with its class. ``problem`` explains why its volume will have no snapshots."""

    claim: PersistentVolumeClaim
    problem: str = ""


def choose_class(
    view: View, claim: PersistentVolumeClaim, default: StorageClass, node: Node, volumes: Collection[PersistentVolume]
) -> ClassChoice:
    """Give a claim that awaits its class the class ``disk`` if its node can hold and grow it, and else ``default``."""
    plain, name = rules.with_class(claim, default.metadata.name), node.metadata.name
    disk = view.get(StorageClass, "", storage.DISK_CLASS)
    layout = rules.requested_layout(claim, disk)
    if not rules.has_data_source(claim) and rules.smallest_match(volumes, plain, node) is not None:
        return ClassChoice(plain)
    if disk is None or layout.fs_type != BTRFS or not _can_replace(disk, default) or not rules.allows_node(disk, node):
        return ClassChoice(
            plain, f'storageclass "{storage.DISK_CLASS}" cannot replace the default class on node {name}'
        )
    if not layout.features <= set(node.status.declared_features):
        return ClassChoice(plain, f"node {name} cannot create btrfs volumes: see `orchestr8 doctor`")
    is_thin = volume_space.is_thin(layout, node.status.declared_features)
    if not is_thin and growth.spare_disk_bytes(node) is None:
        return ClassChoice(plain, f"node {name} does not report its free space")
    chosen = growth.with_growth(rules.with_class(claim, storage.DISK_CLASS))
    limits = SizeLimits(view, claim, chosen, BTRFS, (node,), volumes)
    size_bytes = (
        max(layout.size_bytes, _FIRST_SIZE_BYTES) if growth.grows(chosen) and not is_thin else layout.size_bytes
    )
    if (obstacle := limits.obstacle(size_bytes)) is not None:
        return ClassChoice(plain, obstacle.cause)
    return ClassChoice(with_allocation(chosen, size_bytes))


def _can_replace(disk: StorageClass, default: StorageClass) -> bool:
    """Return whether the classes, which an administrator may have replaced, treat a claim's data alike."""
    is_plain = bool(disk.allow_volume_expansion) and not is_replicated_class(disk)
    return is_plain and disk.reclaim_policy == default.reclaim_policy
