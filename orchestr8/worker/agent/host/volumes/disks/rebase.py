"""Rebuilds a trash entry's files inside a thin volume, where they share its unchanged blocks. Blocking.

    GENERATION/mnt/temporary-trash-ID   a subvolume with the files of that entry

A restore of the entry then exchanges two subvolumes. The replaced data stays as a snapshot, which costs only what
differs, instead of filling the trash. This is a cache: without it, the restore exchanges the generations.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import itertools
import os
import stat
import uuid
from collections.abc import Callable, Iterable
from pathlib import Path

from orchestr8.api.storage.trash_entry import TRASH_PREFIX
from orchestr8.limits import KIB, MIB
from orchestr8.rpc.methods.volumes import RESTORES, SnapshotRequest
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.util.confinement import ConfinedDirectory, WalkEntry, open_regular_file
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import btrfs, kept_seeds, snapshots, thin
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk, is_disk
from orchestr8.worker.agent.host.volumes.disks.programs import run_program
from orchestr8.worker.agent.host.volumes.disks.snapshots import TEMPORARY_PREFIX, delete_subvolume
from orchestr8.worker.agent.host.volumes.disks.space import VolumeSpace

_FICLONE = 0x40049409
_CHUNK_BYTES, _BLOCK_BYTES = MIB, 4 * KIB
_BATCH_ENTRIES = 32
_METADATA_BYTES = KIB  # for each file
_CAPABILITIES = "security.capability"


class Rebase:
    """One attempt. It may take half of the volume's spare space, so that neither pods nor snapshots run short."""

    def __init__(self, disk: VolumeDisk, source: Path, check_cancelled: Callable[[], None]) -> None:
        if not disk.is_thin or disk.has_outdated_layout():
            raise VolumeFailed("only a thin volume in the present layout can share its blocks")
        self._disk, self._source, self._check_cancelled = disk, source, check_cancelled
        self._subvolume = disk.mount_point / f"{TEMPORARY_PREFIX}{uuid.uuid4().hex}"
        self.files = self._subvolume / disk.files.name
        space = VolumeSpace.measure(disk)
        with thin.capacity_lock(disk.generation):
            self._room_bytes = min(space.free_bytes - space.margin_bytes, thin.measure(disk).free_bytes) // 2

    def begin(self) -> None:
        """Create the empty directory ``files``. The caller then copies the source into it, without any contents."""
        with ConfinedDirectory(self._source) as source:
            for _ in source.walk():
                self._check_cancelled()
                self._take_room(_METADATA_BYTES)
        run_program("btrfs", "subvolume", "create", self._subvolume)
        btrfs.set_nocow(self._subvolume)
        self.files.mkdir()

    def fill(self, present: Path) -> None:
        """Give each file its contents, starting from the file that has the same path in ``present``."""
        with ConfinedDirectory(self.files) as files:
            entries = files.walk()
            while self._fill_batch(itertools.islice(entries, _BATCH_ENTRIES), present):
                pass
        sync_file_system(self._disk.mount_point)

    def keep(self, entry_id: str) -> None:
        delete_subvolume(kept := _subvolume_for(self._disk, entry_id))
        self._subvolume.rename(kept)

    def discard(self) -> None:
        delete_subvolume(self._subvolume)

    def _fill_batch(self, entries: Iterable[WalkEntry], present: Path) -> bool:
        """Return whether there were entries. The disk reads a batch at once, because each read has a long latency."""
        has_entries, pairs = False, list[tuple[int, int]]()
        with contextlib.ExitStack() as stack:
            for entry in entries:
                has_entries = True
                self._check_cancelled()
                if stat.S_ISREG((status := entry.status()).st_mode) and not status.st_size:  # else it has two names
                    source = stack.enter_context(open_regular_file(self._source, entry.relative_path)).fileno()
                    target = os.open(entry.name, os.O_RDWR | os.O_NOFOLLOW, dir_fd=entry.parent)
                    stack.callback(os.close, target)
                    _share_blocks(present, entry.relative_path, target)
                    os.ftruncate(target, os.fstat(source).st_size)
                    pairs.append((source, target))
                    for each in (source, target):
                        os.posix_fadvise(each, 0, _CHUNK_BYTES, os.POSIX_FADV_WILLNEED)
            for source, target in pairs:
                self._write_differences(source, target)
                _restore_attributes(source, target)
        return has_entries

    def _write_differences(self, source: int, target: int) -> None:
        size_bytes, offset = os.fstat(source).st_size, 0
        while (offset := min(_find_data(each, offset, size_bytes) for each in (source, target))) < size_bytes:
            self._check_cancelled()
            wanted, found = (os.pread(each, _CHUNK_BYTES, offset) for each in (source, target))
            for start in range(0, len(wanted), _BLOCK_BYTES) if wanted != found else ():
                if (block := wanted[start : start + _BLOCK_BYTES]) != found[start : start + _BLOCK_BYTES]:
                    self._take_room(_BLOCK_BYTES)
                    if os.pwrite(target, block, offset + start) < len(block):
                        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            offset += len(wanted)

    def _take_room(self, size_bytes: int) -> None:
        self._room_bytes -= size_bytes
        if self._room_bytes < 0:
            raise VolumeFailed("the volume has too little space for the data that differs")


def switch_to(generation: Path, volume: str, entry_id: str) -> bool:
    """Make the rebuilt files the volume's data, and return whether it had them. Needs the volume's lock."""
    if not is_disk(generation) or not (disk := VolumeDisk(generation)).is_thin:
        return False
    if not (rebuilt := _subvolume_for(disk, entry_id)).exists() or not disk.is_writable:
        return False
    points = snapshots.list_snapshots(generation, with_periodic=False)
    if not points or snapshots.has_changed_since(disk, points[-1].id):  # a rewind has usually just taken one
        request = SnapshotRequest(volume=volume, id=f"before-{entry_id}", automatic=True, note={RESTORES: entry_id})
        snapshots.create_snapshot(disk, request)
    kept_seeds.forget(generation)  # the new files do not descend from their snapshot
    os.utime(rebuilt)  # counts as a change, even if the last one was in the same transaction as the present data's
    snapshots.replace_data(disk, rebuilt)
    delete_subvolume(rebuilt)
    return True


def expire(disk: VolumeDisk, is_in_trash: Callable[[str], bool]) -> None:
    """Delete rebuilt files whose entry is gone, or whose space the pods need. Needs the volume's lock."""
    for subvolume in list(disk.mount_point.glob(f"{TEMPORARY_PREFIX}{TRASH_PREFIX}*")):
        if not is_in_trash(subvolume.name.removeprefix(TEMPORARY_PREFIX)) or VolumeSpace.measure(disk).is_low:
            delete_subvolume(subvolume)


def _subvolume_for(disk: VolumeDisk, entry_id: str) -> Path:
    return disk.mount_point / f"{TEMPORARY_PREFIX}{entry_id}"


def _share_blocks(present: Path, path: str, target: int) -> None:
    """The result is compared with the source afterwards, so it does not matter which file the path leads to."""
    with contextlib.suppress(OSError), open_regular_file(present, path) as file:
        fcntl.ioctl(target, _FICLONE, file.fileno())


def _find_data(file: int, offset: int, size_bytes: int) -> int:
    try:
        return os.lseek(file, offset, os.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return size_bytes


def _restore_attributes(source: int, target: int) -> None:
    """A write changes a file's times, and takes away its capabilities and its setuid and setgid bits."""
    status = os.fstat(source)
    os.fchmod(target, stat.S_IMODE(status.st_mode))
    if _CAPABILITIES in os.listxattr(source):
        os.setxattr(target, _CAPABILITIES, os.getxattr(source, _CAPABILITIES))
    os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))
