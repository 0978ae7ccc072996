"""Deletes a volume's automatic snapshots when it has too many or is low on space. Blocking.

A pod that overwrites its data needs the snapshots' space, and gets it at once. A pod that fills the volume with new
files would only use that up too, so the last way back is *held* against it. See docs/development/design/volumes.md.
"""

from __future__ import annotations

import datetime as dt
import functools
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from orchestr8.limits import REWIND_SECONDS
from orchestr8.rpc.methods.volumes import RESTORES, SnapshotInfo, TrimmedSnapshot
from orchestr8.util.trees import disk_bytes
from orchestr8.worker.agent.host.volumes.disks import btrfs, kept_seeds, new_data, retention
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk
from orchestr8.worker.agent.host.volumes.disks.snapshots import (
    delete_snapshot,
    free_reserve,
    list_snapshots,
    subvolume_of,
)
from orchestr8.worker.agent.host.volumes.disks.space import VolumeSpace, is_low_on_space

HOLD_SECONDS = 3_600
_MEMORY_SECONDS = 2 * 86_400  # longer than the period of a nightly job
_ROUTINE_FACTOR = 3  # a file, its successor, and some growth


@dataclass
class _Hold:
    """``baseline`` is the snapshot from before this shortage, and ``earlier`` has the IDs of all from before the hold.

    ``pressed_at`` is set once the volume has nearly run out during the hold, and then follows each shortage.
    """

    total_bytes: int
    earlier: frozenset[str]
    started_at: float
    ends_at: float
    baseline: str = ""
    pressed_at: float | None = None


class SnapshotTrimmer:
    """The trimmer of one volume, whose lock the caller must have."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.is_holding = False
        self._clock = clock
        self._hold: _Hold | None = None

    def trim(self, disk: VolumeDisk) -> list[TrimmedSnapshot]:
        """Return the deleted restore points. A busy volume loses a periodic snapshot every few minutes."""
        points = [each for each in list_snapshots(disk.generation, with_periodic=False) if each.automatic]
        excess = retention.choose_excess(points, dt.datetime.now(dt.UTC))
        deleted = [TrimmedSnapshot(each, for_space=False) for each in excess]
        for each in deleted:
            delete_snapshot(disk, each.snapshot.id)
        if self._hold is not None and self._hold.total_bytes != VolumeSpace.measure(disk).total_bytes:
            self._hold = None
        if kept_seeds.find_base(disk) is not None and is_low_on_space(disk):
            kept_seeds.forget(disk.generation)
            kept_seeds.expire(disk)
        if is_low_on_space(disk):
            deleted += [TrimmedSnapshot(each, for_space=True) for each in self._make_room(disk) if not each.is_periodic]
        else:
            self._end_shortage()
        return deleted

    def has_room(self, disk: VolumeDisk) -> bool:
        """Return whether to take a periodic snapshot. Slow growth also begins a hold, and must not stop them."""
        if self.is_holding:
            return not VolumeSpace.measure(disk).is_running_out
        return not is_low_on_space(disk)

    def _make_room(self, disk: VolumeDisk) -> list[SnapshotInfo]:
        btrfs.commit(disk.mount_point)  # only committed changes can be measured
        snapshots = [each for each in list_snapshots(disk.generation) if each.automatic]
        periodic = [each for each in snapshots if each.is_periodic]
        way_back = retention.last_way_back(snapshots, dt.datetime.now(dt.UTC))
        deleted, is_holding = [], False

        @functools.cache
        def routine_bytes() -> int:
            return new_data.routine_bytes([subvolume_of(disk, each.id) for each in periodic if each not in deleted])

        # After a rollback, the point that undoes it is what keeps the files that filled the volume.
        undo_points = [each for each in snapshots if self._undoes_rollback_of_filling(each)]
        for each in (
            *undo_points,
            *(each for each in retention.in_order_of_deletion(snapshots) if each not in undo_points),
        ):
            if each.id in way_back and each not in undo_points:
                left = [other for other in snapshots if other not in deleted]
                if is_holding := is_holding or self._must_hold(disk, left, routine_bytes):
                    continue
            delete_snapshot(disk, each.id)
            deleted.append(each)
            if not is_low_on_space(disk):
                is_holding = False
                self._end_shortage()
                break
        self.is_holding = is_holding
        if undo_points and not is_holding:
            self._hold = None
        if len(deleted) == len(snapshots):  # there is nothing left to roll back to
            free_reserve(disk)
        return deleted

    def _undoes_rollback_of_filling(self, snapshot: SnapshotInfo) -> bool:
        hold = self._hold
        return hold is not None and self.is_holding and RESTORES in snapshot.note and snapshot.id not in hold.earlier

    def _must_hold(self, disk: VolumeDisk, snapshots: Sequence[SnapshotInfo], routine_bytes: Callable[[], int]) -> bool:
        """Return whether new files cause at least half of the shortage, and the time for holding is not over."""
        space, now, hold = VolumeSpace.measure(disk), self._clock(), self._hold
        ids = [each.id for each in snapshots]
        # Until a hold begins, the newest periodic snapshot is from a time with enough space.
        newest = next((each.id for each in reversed(snapshots) if each.is_periodic), ids[0])
        baseline = hold.baseline if hold is not None and hold.baseline in ids else newest
        has_added = functools.partial(new_data.has_added, subvolume_of(disk, baseline), disk.files.parent)
        if not has_added((space.margin_bytes - space.free_bytes) // 2):
            return False
        if not self.is_holding and not has_added(_ROUTINE_FACTOR * routine_bytes()):
            return False
        hold = self._hold = hold or _Hold(space.total_bytes, frozenset(ids), now, now + HOLD_SECONDS)
        hold.baseline = baseline
        if space.is_running_out or hold.pressed_at is not None:
            hold.pressed_at = now
        may_renew = self.is_holding and hold.ends_at <= now < hold.started_at + REWIND_SECONDS
        if may_renew and space.total_bytes - disk_bytes(disk.files) < space.margin_bytes:  # deleting would not help
            hold.ends_at = now + HOLD_SECONDS
        return now < hold.ends_at

    def _end_shortage(self) -> None:
        """Remember a hold that may have failed the pod's writes, so that its retries do not start one after another."""
        self.is_holding = False
        if (hold := self._hold) is not None:
            hold.baseline = ""
            if hold.pressed_at is None or self._clock() - hold.pressed_at > _MEMORY_SECONDS:
                self._hold = None
