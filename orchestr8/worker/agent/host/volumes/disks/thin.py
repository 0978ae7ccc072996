"""Sets the capacity of a thin volume, and allocates or frees the blocks of its image. Blocking.

    GENERATION/mnt/balloon   a preallocated file that is never written, and so takes none of the node's disk

The capacity is the size of the file system less the balloon. Shrinking the file system instead would have to move data,
and can fail. A copy's capacity also includes the data that it reads from its seeds, and so falls as it deletes that.
"""

from __future__ import annotations

import contextlib
import errno
import os
import threading
import weakref
from collections.abc import Iterator
from pathlib import Path

from orchestr8.limits import MIB
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.trees import BLOCK_BYTES
from orchestr8.worker.agent.host.volumes.disks import btrfs
from orchestr8.worker.agent.host.volumes.disks.allowance import ThinUsage
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk

_BALLOON = "balloon"
_SHRINK_STEP_BYTES, _PIECE_BYTES = 128 * MIB, 2 * MIB
_TRUNCATION_BYTES = 32 * MIB  # a full btrfs cannot even truncate a file
_locks: weakref.WeakValueDictionary[tuple[int, str], threading.RLock] = weakref.WeakValueDictionary()
_locks_lock = threading.Lock()


def capacity_lock(generation: Path) -> threading.RLock:
    """A measurement is wrong while the capacity changes. The volume's own lock can be held for minutes."""
    return _lock(generation, "capacity")


def blocks_lock(generation: Path) -> threading.RLock:
    """Serialize freeing and allocating the image's blocks. Take it before ``capacity_lock``."""
    return _lock(generation, "blocks")


def _lock(generation: Path, purpose: str) -> threading.RLock:
    with _locks_lock:  # by inode, because a generation is renamed while it is mounted
        return _locks.setdefault((generation.stat().st_ino, purpose), threading.RLock())


def measure(disk: VolumeDisk, *, with_pending: bool = True) -> ThinUsage:
    """Raises OSError. The caller must have the ``capacity_lock``."""
    with _mounted(disk) as top:
        pending_bytes = btrfs.pending_bytes(top) if with_pending else 0  # first, so that no writeback is missed
        shared_bytes = _shared_bytes(disk, top)
        capacity_bytes = btrfs.device_bytes(top) - _balloon_bytes(top) + shared_bytes - _sprouting_bytes(disk, top)
        status = os.statvfs(top)
        used_bytes = capacity_bytes - status.f_bavail * status.f_frsize + pending_bytes
    return ThinUsage(capacity_bytes, used_bytes, disk.backing.path.stat().st_blocks * BLOCK_BYTES, shared_bytes)


def set_capacity(disk: VolumeDisk, capacity_bytes: int) -> None:
    """Raises OSError, for example if the volume already holds more than that."""
    with capacity_lock(disk.generation), _mounted(disk) as top:
        if disk.is_thin:
            own_bytes = capacity_bytes - _shared_bytes(disk, top) + _sprouting_bytes(disk, top)
            _raise_size(disk, top, own_bytes)
            try:
                _set_balloon(top, (btrfs.device_bytes(top) - own_bytes) // MIB * MIB)
            except OSError as error:
                if error.errno != errno.ENOSPC or own_bytes <= btrfs.device_bytes(top) - _balloon_bytes(top):
                    raise
                _raise_size(disk, top, btrfs.device_bytes(top) + _TRUNCATION_BYTES)
                _set_balloon(top, (btrfs.device_bytes(top) - own_bytes) // MIB * MIB)


def remove_balloon(disk: VolumeDisk) -> None:
    with capacity_lock(disk.generation), _mounted(disk) as top:
        _set_balloon(top, 0)


def grow(disk: VolumeDisk, capacity_bytes: int) -> None:
    """Raise the capacity, unless the guard has lowered it. The guard then raises it as far as the disk allows."""
    with capacity_lock(disk.generation), _mounted(disk) as top:
        if not _balloon_bytes(top) and capacity_bytes > measure(disk).capacity_bytes:
            set_capacity(disk, capacity_bytes)


def trim(disk: VolumeDisk) -> None:
    """Give the image's unused blocks back to the node's disk. Raises OSError."""
    with blocks_lock(disk.generation), _mounted(disk) as top:
        if disk.is_thin:
            with disk.device():  # an earlier release has disabled discards
                btrfs.commit(top)
                try:
                    btrfs.trim(top)
                except OSError as error:
                    if error.errno != errno.EOPNOTSUPP:
                        raise
                    _trim_without_discards(disk, top)
            with capacity_lock(disk.generation):
                if measure(disk).is_worth_trimming(0):  # the balloon may have taken blocks that held deleted files
                    _punch_balloon(disk, top)


def _trim_without_discards(disk: VolumeDisk, top: Path) -> None:
    """Fill the free space with the balloon, and punch holes under it. The pods meanwhile get new space at the end."""
    with capacity_lock(disk.generation):
        size_bytes, usage = btrfs.device_bytes(top), measure(disk, with_pending=False)
        try:
            _resize(disk, top, size_bytes + -(-usage.free_bytes // MIB) * MIB + _SHRINK_STEP_BYTES)
            with closing_fd(_open_balloon(top)) as balloon:
                start = _balloon_bytes(top)
                for offset in range(start, start + usage.free_bytes, _PIECE_BYTES):  # larger ones would skip the gaps
                    os.posix_fallocate(balloon, offset, _PIECE_BYTES)
            btrfs.commit(top)
            _punch_balloon(disk, top)
            _set_balloon(top, start)
            _resize(disk, top, size_bytes)
        finally:
            set_capacity(disk, usage.capacity_bytes)


def secure(disk: VolumeDisk, free_bytes: int) -> None:
    """Leave the volume this much free space at most, and allocate every block that it can still write.

    A full disk then gives its pods "No space left on device", instead of an I/O error and a read-only file system.
    """
    with blocks_lock(disk.generation), capacity_lock(disk.generation), _mounted(disk) as top:
        if not disk.is_thin:
            return
        usage = measure(disk)
        if usage.free_bytes > free_bytes:
            set_capacity(disk, usage.used_bytes + free_bytes)
        _punch_balloon(disk, top)
        start, end = 0, btrfs.device_bytes(top)
        for balloon_start, balloon_end in (*_balloon_ranges(top), (end, end)):
            disk.image.allocate(start, balloon_start)
            start = balloon_end


@contextlib.contextmanager
def thickened(disk: VolumeDisk, size_bytes: int) -> Iterator[None]:
    """Shrink a mounted volume towards this size, and reserve all of it. It must stop being thin within the block.

    btrfs cannot move a block group into the space that it occupies itself, so up to 1 GiB more may remain.
    """
    with blocks_lock(disk.generation), capacity_lock(disk.generation):
        if disk.is_thin:
            with _mounted(disk) as top:
                _set_balloon(top, 0)
                if disk.seeds:
                    _absorb_seeds(disk, top, size_bytes)
                _shrink_towards(disk, top, size_bytes)
            disk.backing.reserve(size_bytes)
        yield


def _absorb_seeds(disk: VolumeDisk, top: Path, size_bytes: int) -> None:
    """The space is reserved first, because the guard cannot stop this while the caller has the locks."""
    size_bytes = max(size_bytes, measure(disk).used_bytes // MIB * MIB + 2 * _SHRINK_STEP_BYTES)
    _shrink_towards(disk, top, size_bytes)
    disk.backing.reserve(size_bytes)
    _resize(disk, top, max(size_bytes, btrfs.device_bytes(top)))
    for device in disk.seeds:
        disk.absorb_seed(device)


def _shrink_towards(disk: VolumeDisk, top: Path, size_bytes: int) -> None:
    for attempt_bytes in range(size_bytes, btrfs.device_bytes(top), _SHRINK_STEP_BYTES):
        with contextlib.suppress(OSError):
            _resize(disk, top, attempt_bytes)
            return


def _sprouting_bytes(disk: VolumeDisk, top: Path) -> int:
    """A sprout gets a system chunk of 32 MiB that stays almost empty, and must not count as data."""
    return sum(btrfs.list_chunks(top, btrfs.SYSTEM_CHUNK).values()) if disk.seeds else 0


def _shared_bytes(disk: VolumeDisk, top: Path) -> int:
    return sum(btrfs.read_seed_usage(top).values()) if disk.seeds else 0


@contextlib.contextmanager
def _mounted(disk: VolumeDisk) -> Iterator[Path]:
    """Yield a path that stays in the file system even if it is unmounted, or a balloon could fill the node's disk."""
    with btrfs.opened(disk.mount_point) as top:
        if os.fstat(top).st_dev == disk.generation.stat().st_dev:
            raise OSError(errno.ENOENT, "the volume is not mounted", str(disk.mount_point))
        yield Path(f"/proc/self/fd/{top}")


def _raise_size(disk: VolumeDisk, top: Path, size_bytes: int) -> None:
    if size_bytes > btrfs.device_bytes(top):
        _resize(disk, top, -(-size_bytes // MIB) * MIB)


def _resize(disk: VolumeDisk, top: Path, size_bytes: int) -> None:
    """The image is never shorter than the file system."""
    if size_bytes < btrfs.device_bytes(top):
        btrfs.resize(top, size_bytes)
    disk.image.set_length(size_bytes)
    with disk.device():  # updates the loop device's size
        btrfs.resize(top, size_bytes)


def _balloon_bytes(top: Path) -> int:
    with contextlib.suppress(FileNotFoundError):
        return (top / _BALLOON).stat().st_blocks * BLOCK_BYTES
    return 0


def _open_balloon(top: Path) -> int:
    return os.open(top / _BALLOON, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)


def _set_balloon(top: Path, size_bytes: int) -> None:
    if size_bytes == _balloon_bytes(top):
        return
    with closing_fd(_open_balloon(top)) as balloon:
        try:
            # btrfs frees only whole extents.
            extents = btrfs.list_extents(balloon)
            cut = next((each.offset for each in extents if each.offset + each.size_bytes > size_bytes), None)
            if cut is not None:
                os.ftruncate(balloon, cut)
                btrfs.commit(top)
            if size_bytes:
                os.posix_fallocate(balloon, 0, size_bytes)
        finally:
            btrfs.commit(top)  # statvfs(3) shows the change only afterwards


def _punch_balloon(disk: VolumeDisk, top: Path) -> None:
    """The caller must have the ``capacity_lock``, so that no part of the balloon is freed and reused meanwhile."""
    if _balloon_bytes(top):
        with btrfs.opened(top / _BALLOON) as balloon:
            disk.image.punch_holes(btrfs.list_device_ranges(balloon))


def _balloon_ranges(top: Path) -> list[tuple[int, int]]:
    """Return where the balloon is in the image, in order."""
    if not _balloon_bytes(top):
        return []
    with btrfs.opened(top / _BALLOON) as balloon:
        return sorted(btrfs.list_device_ranges(balloon))
