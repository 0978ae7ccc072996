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
from collections.abc import Generator, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from orchestr8.limits import MIB
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.worker.agent.host.volumes.disks import btrfs
from orchestr8.worker.agent.host.volumes.disks.programs import run_program

_EXTENT_BYTES = 128 * MIB  # the largest extent that a write creates
_FILE_BYTES_MIN = 64 * 1024
_WASTED_SHARE_MIN = 1 / 32
_REWRITE_TRIES = 16
_PARTS_IN_MEMORY = 200_000
_FREEING_SECONDS, _FREEING_POLL_SECONDS = 60.0, 0.02


class VolumeSpace(NamedTuple):
    total_bytes: int
    free_bytes: int

    @classmethod
    def measure(cls, mount_point: Path) -> VolumeSpace:
        status = os.statvfs(mount_point)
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


def is_low_on_space(mount_point: Path) -> bool:
    """Return whether space stays low once btrfs has freed the deleted snapshots, which it does in the background."""
    if VolumeSpace.measure(mount_point).is_low and btrfs.is_deleting_subvolumes(mount_point):
        run_program("btrfs", "filesystem", "sync", mount_point)  # starts that work
        deadline = time.monotonic() + _FREEING_SECONDS
        while btrfs.is_deleting_subvolumes(mount_point) and time.monotonic() < deadline:
            time.sleep(_FREEING_POLL_SECONDS)  # `btrfs subvolume sync` would sleep for a second
        sync_file_system(mount_point)
    return VolumeSpace.measure(mount_point).is_low


def compact(files: Path) -> Generator[None, None, None]:
    """Rewrite the partly overwritten extents that no snapshot uses. Yields often, so that the caller can stop."""
    # Only a commit frees the old extents.
    uncommitted_bytes, commit_bytes = 0, min(VolumeSpace.measure(files).free_bytes, _EXTENT_BYTES) // 4 + 1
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
                    has_room = VolumeSpace.measure(files).free_bytes >= (extent.end - extent.start) * 5 // 4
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
