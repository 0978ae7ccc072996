"""Measures the free space of a btrfs volume, and frees the overwritten data that its extents still hold. Blocking.

After a snapshot, btrfs copies each block once, even in a NOCOW file and even if the snapshot has been deleted. It frees
an extent only when no part of it is in use, so scattered writes can double a file's size on disk. Rewriting the rest of
such an extent frees it, and that range is then overwritten in place until the next snapshot.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import time
from collections.abc import Collection, Generator, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from orchestr8.limits import MIB
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.worker.agent.host.volumes.disks import btrfs, thin
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk
from orchestr8.worker.agent.host.volumes.disks.programs import run_program

_EXTENT_BYTES = 128 * MIB  # the largest extent that a write creates
_FILE_BYTES_MIN = 64 * 1024
_WASTED_SHARE_MIN = 1 / 32
_REWRITE_TRIES = 16
_PARTS_IN_MEMORY = 200_000
_FREEING_SECONDS, _FREEING_POLL_SECONDS = 60.0, 0.02


class _Terms(NamedTuple):
    """A thin volume's limit, and the free space that it keeps when the node's disk is short."""

    limit_bytes: int
    runway_bytes: int


_terms: dict[Path, _Terms] = {}  # by generation


def set_terms(disk: VolumeDisk, limit_bytes: int, runway_bytes: int) -> None:
    _terms[disk.generation] = _Terms(limit_bytes, runway_bytes)


def has_terms(disk: VolumeDisk) -> bool:
    return disk.generation in _terms


def forget_terms(*, except_of: Collection[VolumeDisk]) -> None:
    for generation in _terms.keys() - {disk.generation for disk in except_of}:
        del _terms[generation]


class VolumeSpace(NamedTuple):
    total_bytes: int
    free_bytes: int

    @classmethod
    def measure(cls, disk: VolumeDisk) -> VolumeSpace:
        """Return the space by which snapshots are kept or deleted.

        A thin volume is judged by its limit, whatever its capacity is for now. Only when the node's disk has no more
        room for it, and it has nearly used up its runway, does it lose snapshots earlier.
        """
        if not disk.is_thin:
            return cls.of_files(disk.mount_point)
        with thin.capacity_lock(disk.generation):
            usage = thin.measure(disk, with_pending=False)
        terms = _terms.get(disk.generation) or _Terms(disk.backing.path.stat().st_size + usage.shared_bytes, 0)
        if usage.capacity_bytes + MIB < terms.limit_bytes and usage.free_bytes <= terms.runway_bytes // 4:
            return cls(usage.capacity_bytes, usage.free_bytes)
        return cls(terms.limit_bytes, max(terms.limit_bytes - usage.used_bytes, 0))

    @classmethod
    def of_files(cls, directory: Path) -> VolumeSpace:
        status = os.statvfs(directory)
        return cls(status.f_blocks * status.f_frsize, status.f_bavail * status.f_frsize)

    @property
    def margin_bytes(self) -> int:
        """Return the free space that freeing more needs: room to rewrite one extent, and a tenth for the pods."""
        tenth = self.total_bytes // 10
        return tenth + min(tenth, _EXTENT_BYTES)

    @property
    def is_low(self) -> bool:
        return self.free_bytes < self.margin_bytes

    @property
    def is_running_out(self) -> bool:
        return 2 * self.free_bytes < self.margin_bytes


class _Extent(NamedTuple):
    """A partly overwritten extent, and the range of the file that still uses it."""

    wasted_share: float
    address: int
    start: int
    end: int


def is_low_on_space(disk: VolumeDisk) -> bool:
    """Return whether space stays low once btrfs has freed the deleted snapshots, which it does in the background."""
    if VolumeSpace.measure(disk).is_low and btrfs.is_deleting_subvolumes(disk.mount_point):
        wait_for_deletions(disk.mount_point)
    return VolumeSpace.measure(disk).is_low


def wait_for_deletions(mount_point: Path) -> None:
    run_program("btrfs", "filesystem", "sync", mount_point)  # starts that work
    deadline = time.monotonic() + _FREEING_SECONDS
    while btrfs.is_deleting_subvolumes(mount_point) and time.monotonic() < deadline:
        time.sleep(_FREEING_POLL_SECONDS)  # `btrfs subvolume sync` would sleep for a second
    sync_file_system(mount_point)


def compact(files: Path) -> Generator[None, None, None]:
    """Rewrite the partly overwritten extents that no snapshot uses. Yields often, so that the caller can stop."""
    # Only a commit frees the old extents.
    uncommitted_bytes, commit_bytes = 0, min(VolumeSpace.of_files(files).free_bytes, _EXTENT_BYTES) // 4 + 1
    with ConfinedDirectory(files) as directory:
        for entry in directory.walk(skip_unreadable=True):
            yield
            # A file may be removed or leased meanwhile, and one that is damaged must not stop the others.
            with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
                if entry.is_directory or entry.status().st_size < _FILE_BYTES_MIN:
                    continue
                file = stack.enter_context(entry.open_file())
                for extent in _find_wasteful_extents(file):
                    yield
                    # Leave the pods a quarter as much as the copy takes.
                    has_room = VolumeSpace.of_files(files).free_bytes >= (extent.end - extent.start) * 5 // 4
                    if has_room and not btrfs.is_shared(file, extent.start, extent.end):
                        _vacate(file, extent)
                        uncommitted_bytes += extent.end - extent.start
                    if uncommitted_bytes >= commit_bytes:
                        sync_file_system(files)
                        uncommitted_bytes = 0
    if uncommitted_bytes:
        sync_file_system(files)


def _vacate(file: int, extent: _Extent) -> None:
    """Move a file's data out of an extent. The kernel skips each part that has a dirty page, so this takes retries."""
    ranges = [(extent.start, extent.end)]
    for _ in range(_REWRITE_TRIES):
        for start, end in ranges:
            btrfs.rewrite(file, start, end)
        os.fdatasync(file)
        parts = btrfs.list_extent_parts(file, extent.start, extent.end)
        ranges = [(part.offset, part.offset + part.size_bytes) for part in parts if part.address == extent.address]
        if not ranges:
            return


def _find_wasteful_extents(file: int) -> Iterator[_Extent]:
    parts = btrfs.list_extent_parts(file)
    while batch := list(itertools.islice(parts, _PARTS_IN_MEMORY)):
        yield from sorted(_select_wasteful(batch), reverse=True)


def _select_wasteful(parts: Iterable[btrfs.ExtentPart]) -> Iterator[_Extent]:
    by_extent: dict[tuple[int, int], list[btrfs.ExtentPart]] = {}
    for part in parts:
        by_extent.setdefault((part.address, part.extent_offset), []).append(part)
    for used in by_extent.values():
        first, last = used[0], used[-1]
        wasted_share = 1 - sum(part.size_bytes for part in used) / first.extent_bytes
        # The kernel does not move preallocated space, which would keep the extent in use.
        if wasted_share >= _WASTED_SHARE_MIN and all(part.is_written for part in used):
            yield _Extent(wasted_share, first.address, first.offset, last.offset + last.size_bytes)
