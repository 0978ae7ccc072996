"""Decide whether a replicated volume stays available without one of its nodes. Pure."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from orchestr8.api.storage.replication import Replication, ReplicationStatus, read_replication, read_status
from orchestr8.api.storage.volume import PersistentVolume


class ReplicatedVolume(msgspec.Struct, frozen=True):
    """A volume that has or is getting two copies. ``label`` is its claim as NAMESPACE/NAME, or else pv/NAME."""

    label: str
    record: Replication
    status: ReplicationStatus

    @property
    def is_protected(self) -> bool:
        return self.status.state == "Protected"

    def depends_on(self, node: str) -> bool:
        """Return whether the node has a current copy that the other copy cannot replace right now."""
        return node in self.record.current and not self.is_protected

    def survives_without(self, node: str) -> bool:
        """Return whether another node has every acknowledged write."""
        return any(each != node for each in self.record.current)

    def describe(self) -> str:
        """Return the state with its progress and explanation, such as ``Rebuilding (41%): MESSAGE``."""
        progress = f" ({self.status.percent}%)" if self.status.state == "Rebuilding" else ""
        return self.status.state + progress + (f": {self.status.message}" if self.status.message else "")


def as_replicated(volume: PersistentVolume) -> ReplicatedVolume | None:
    """Return None if the volume is not replicated, or is being unprotected or deleted."""
    record, status = read_replication(volume), read_status(volume)
    if record is None or status is None or record.stage == "Removing":
        return None
    claim = volume.spec.claim_ref if volume.status.phase == "Bound" else None
    if claim is None and volume.metadata.deletion_timestamp is not None:
        return None
    label = f"{claim.namespace}/{claim.name}" if claim is not None else f"pv/{volume.metadata.name}"
    return ReplicatedVolume(label, record, status)


def replicated_volumes(volumes: Iterable[PersistentVolume]) -> list[ReplicatedVolume]:
    """Return the replicated ones among ``volumes``, sorted by label."""
    return sorted(filter(None, map(as_replicated, volumes)), key=lambda each: each.label)
