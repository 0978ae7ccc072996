"""Decides which driver calls a volume needs next. Pure.

A volume is staged once on a node, published once for each pod, and released in the reverse order. Its record is saved
before each call, with the path marked as uncertain. After a timeout or crash, an uncertain path is mounted again if a
pod needs it, and unmounted otherwise. Both are safe, because CSI calls are idempotent.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import StrEnum
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from orchestr8.api.machinery import quantity
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.csi_volume import allows_many_nodes
from orchestr8.api.storage.volume import PersistentVolume

_NO_NODE_EXPANSION = "volume.kubernetes.io/node-expansion-not-required"  # the resizer's annotation on a claim


class CsiMethod(StrEnum):
    STAGE = "NodeStageVolume"
    PUBLISH = "NodePublishVolume"
    EXPAND = "NodeExpandVolume"
    UNPUBLISH = "NodeUnpublishVolume"
    UNSTAGE = "NodeUnstageVolume"


class CsiStep(NamedTuple):
    """A call on behalf of the pod whose target path is ``target``. Unstaging belongs to no pod."""

    method: CsiMethod
    target: str = ""


class Publication(msgspec.Struct, frozen=True):
    pod_uid: str
    is_certain: bool = False


class CsiRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that is needed to unmount a volume, because a node no longer sees the objects of a deleted pod.

    ``staging_path`` is set while the volume may be staged, and ``is_staged`` only while it certainly is. ``targets``
    has every path at which it may be published. ``size_bytes`` is the size that this node has last expanded it to.
    A volume that is staged but not published belongs to ``last_pod_uid``.
    """

    unique_name: str
    is_inline: bool = False
    staging_path: str = ""
    is_staged: bool = False
    targets: Mapping[str, Publication] = {}
    last_pod_uid: str = ""
    size_bytes: int = 0
    requires_republish: bool = False

    @property
    def is_empty(self) -> bool:
        return not self.staging_path and not self.targets

    def is_published(self, target: str) -> bool:
        return target in self.targets and self.targets[target].is_certain

    def with_target(self, target: str, publication: Publication | None) -> CsiRecord:
        others = {path: each for path, each in self.targets.items() if path != target}
        return replace(self, targets=others if publication is None else {**others, target: publication})

    def verified(self, mount_points: Collection[str]) -> CsiRecord:
        """Return the record after a restart of the worker, which may have followed a reboot."""
        targets = {
            path: replace(each, is_certain=each.is_certain and path in mount_points)
            for path, each in self.targets.items()
        }
        return replace(
            self, targets=targets, is_staged=self.is_staged and any(each.is_certain for each in targets.values())
        )


def pending_steps(
    record: CsiRecord, wanted: Collection[str], released: Collection[str], *, stages: bool, single_pod: bool
) -> list[CsiStep]:
    """Return the calls that are due, any of which may run next.

    ``wanted`` and ``released`` are target paths. A recorded target in neither is left alone: after a restart, the
    worker does not know yet whether its pod is running.
    """
    steps = [CsiStep(CsiMethod.UNPUBLISH, target) for target in record.targets if target in released]
    for target in wanted:
        if record.is_published(target) or (single_pod and record.targets.keys() - {target}):
            continue
        steps.append(CsiStep(CsiMethod.STAGE if stages and not record.is_staged else CsiMethod.PUBLISH, target))
    if record.staging_path and released and not record.targets and not wanted:
        steps.append(CsiStep(CsiMethod.UNSTAGE))
    return steps


def storage_bytes(capacity: Mapping[str, str]) -> int:
    return quantity.memory_bytes(capacity.get("storage", "0"))


def needs_expansion(record: CsiRecord, claim: PersistentVolumeClaim, volume: PersistentVolume) -> bool:
    """Return whether the driver's resizer has grown the volume, and left the file system to this node."""
    size_bytes, status = storage_bytes(volume.spec.capacity), claim.status
    if size_bytes <= record.size_bytes:
        return False
    if storage_bytes(status.capacity) >= size_bytes:  # another node has completed the resize, but each must expand
        return allows_many_nodes(volume) and _NO_NODE_EXPANSION not in claim.metadata.annotations
    is_pending = status.allocated_resource_statuses.get("storage") in ("NodeResizePending", "NodeResizeInProgress")
    return is_pending or any(each.type == "FileSystemResizePending" for each in status.conditions)
