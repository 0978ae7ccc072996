"""Derive from a node's assignments how large its thin volumes may become, and have the host enforce that."""

from __future__ import annotations

import functools

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.storage import growth
from orchestr8.api.storage.layout import BTRFS, VolumeLayout, layout_of
from orchestr8.api.well_known import CLONE_OF
from orchestr8.limits import MIB
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.eviction.thresholds import thresholds
from orchestr8.worker.agent.host.volumes.base import SpacePolicy, VolumeBounds

_DISK_MARGIN_BYTES = 1024 * MIB  # for images and logs, so that growth never causes disk pressure
_DISK_SIGNALS = ("nodefs.available", "imagefs.available")


def kept_bytes(settings: NodeSettings, total_bytes: int) -> int:
    """Return how much of a disk volumes must leave free."""
    kept = (each.wanted(total_bytes) for each in thresholds(settings) if each.signal in _DISK_SIGNALS)
    return max(kept, default=0) + _DISK_MARGIN_BYTES


def space_policy(assignments: Assignments) -> SpacePolicy:
    bounds = {}
    for volume in assignments.volumes():
        if (layout := layout_of(volume)).fs_type == BTRFS:
            limit = VolumeLayout(fs_type=BTRFS, size_bytes=max(growth.size_limit_bytes(volume), layout.size_bytes))
            claim = assignments.claim_of(volume)
            is_expendable = claim is not None and CLONE_OF in claim.metadata.annotations
            bounds[volume.metadata.name] = VolumeBounds(layout.reserved_bytes, limit.reserved_bytes, is_expendable)
    return SpacePolicy(bounds, functools.partial(kept_bytes, assignments.settings().spec.nodes))


class SpaceLimiter:
    def __init__(self, context: AgentContext) -> None:
        self._assignments, self._disks = context.assignments, context.host.volumes.disks
        self._policy = space_policy(self._assignments())

    async def run(self) -> None:
        self.changed()
        await self._disks.guard_space(lambda: self._policy)

    def changed(self) -> None:
        before, self._policy = self._policy, space_policy(self._assignments())
        if self._policy.bounds != before.bounds:
            self._disks.review_space()
