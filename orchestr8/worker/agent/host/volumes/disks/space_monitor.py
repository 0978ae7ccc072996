"""Decides when to measure and to compact the mounted btrfs volumes. Blocking, and runs in trio's threads."""

from __future__ import annotations

import contextlib
from typing import NamedTuple

import trio

from orchestr8.util.atomic_files import sync_file_system
from orchestr8.worker.agent.host.volumes.disks import btrfs
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk
from orchestr8.worker.agent.host.volumes.disks.space import VolumeSpace, compact, is_low_on_space

CHECK_SECONDS_MAX = 5.0
_BUSY_SECONDS_MIN, _IDLE_SECONDS_MIN = 0.05, 0.25
_WRITE_BYTES_PER_SECOND = 1 << 30  # the checks keep up with a pod that writes this fast


class _FullVolume(NamedTuple):
    """A volume that stayed low on space after a compaction."""

    space: VolumeSpace
    subvolumes: frozenset[str]


class SpaceMonitor:
    def __init__(self) -> None:
        self._full: dict[str, _FullVolume] = {}

    def seconds_until_check(self, volume: str, disk: VolumeDisk) -> float | None:
        """Return how long the volume's space will certainly last, or None if space must be freed now."""
        space, pending_bytes = VolumeSpace.measure(disk), btrfs.pending_bytes(disk.mount_point)
        threshold_bytes = self._threshold_bytes(volume, disk, space)
        headroom_bytes = space.free_bytes - pending_bytes - threshold_bytes
        if headroom_bytes < 0:
            sync_file_system(disk.mount_point)  # writes that replace data in place turn out to need no space
            headroom_bytes = VolumeSpace.measure(disk).free_bytes - threshold_bytes
            if headroom_bytes < 0:
                return None
        if headroom_bytes > space.total_bytes - space.free_bytes + pending_bytes:  # there is room to copy every block
            return CHECK_SECONDS_MAX
        seconds_min = _BUSY_SECONDS_MIN if pending_bytes else _IDLE_SECONDS_MIN
        return min(max(headroom_bytes / _WRITE_BYTES_PER_SECOND, seconds_min), CHECK_SECONDS_MAX)

    def compact_if_due(self, volume: str, disk: VolumeDisk, *, keeps_snapshots: bool) -> None:
        """A volume that ``keeps_snapshots`` only gets its next threshold, because they hold the overwritten data."""
        space, subvolumes = VolumeSpace.measure(disk), _list_subvolumes(disk)
        if space.free_bytes >= self._threshold_bytes(volume, disk, space) or not is_low_on_space(disk):
            return
        if keeps_snapshots:
            self._full[volume] = _FullVolume(space, subvolumes)
            return
        with contextlib.closing(compact(disk.files)) as steps:
            for _ in steps:
                trio.from_thread.check_cancelled()
                if not disk.is_mounted:  # open files would keep the device in use
                    return
        # The earlier measurement counts, so that a volume which filled further meanwhile is compacted again at once.
        after = VolumeSpace.measure(disk)
        self._full[volume] = _FullVolume(max(space, after), subvolumes)

    def _threshold_bytes(self, volume: str, disk: VolumeDisk, space: VolumeSpace) -> int:
        """Return the free space below which to act. A full volume must first fill further, grow or lose a snapshot."""
        full = self._full.get(volume)
        is_unchanged = full is not None and full.space.total_bytes == space.total_bytes and space.is_low
        if full is not None and is_unchanged and full.subvolumes <= _list_subvolumes(disk):
            return min(full.space.free_bytes * 7 // 8, space.margin_bytes)
        self._full.pop(volume, None)
        return space.margin_bytes


def _list_subvolumes(disk: VolumeDisk) -> frozenset[str]:
    return frozenset(entry.name for entry in disk.mount_point.iterdir())
