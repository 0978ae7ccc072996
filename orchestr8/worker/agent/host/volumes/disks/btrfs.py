"""The btrfs ioctls whose commands are missing, too slow, or print names that pods choose. Blocking.

Functions raise OSError. Sources: linux/btrfs.h, linux/btrfs_tree.h, linux/fiemap.h and ioctl_iflags(2).
"""

from __future__ import annotations

import bisect
import contextlib
import fcntl
import itertools
import os
import struct
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from orchestr8.util.descriptors import closing_fd

PLACEHOLDER_INODE = 2  # the empty directory that a snapshot has in place of a nested subvolume
_GET_FLAGS, _SET_FLAGS, _FIEMAP = 0x80086601, 0x40086602, 0xC020660B
_TREE_SEARCH, _INODE_LOOKUP, _DEFRAGMENT = 0xD0009411, 0xD0009412, 0x40309410
_FILE_SYSTEM_INFO, _CREATE_SNAPSHOT = 0x8400941F, 0x50009417
_START_COMMIT, _WAIT_FOR_COMMIT = 0x80089418, 0x40089416
_DEVICE_INFO, _RESIZE, _TRIM = 0xD000941E, 0x50009403, 0xC0185879
_ADD_DEVICE, _REMOVE_DEVICE, _SET_RECEIVED = 0x5000940A, 0x5000943A, 0xC0C89425
_CONTROL, _SCAN_DEVICE = Path("/dev/btrfs-control"), 0x50009404
_READ_ONLY, _DEVICE_BY_ID = 2, 8
_COMPRESSION_FLAGS, _NOCOW_FLAG = 0x4 | 0x400, 0x800000
_LAST = (1 << 64) - 1
_OWN_TREE, _ROOT_TREE, _TOP_INODE, _ORPHANS = 0, 1, 256, _LAST - 4
_INODE_ITEM = 1
_ORPHAN_ITEM = 48
_EXTENT_DATA = 108
_ROOT_ITEM = 132
_ROOT_REFERENCE = 156
_CHUNK_TREE, _CHUNKS, _CHUNK_ITEM = 3, 256, 228
_EXTENT_TREE, _BLOCK_GROUP_TREE, _BLOCK_GROUP_ITEM = 2, 11, 192
_DEVICES, _DEVICE_ITEM = 1, 216
SYSTEM_CHUNK, METADATA_CHUNK = 2, 4
_TRIMMED_BYTES_MIN = 32 * 1024
_PREALLOCATED, _SHARED = 2, 0x2000
_FORCE_REWRITE, _START_WRITING = 1, 2
_ARGUMENT_BYTES, _FIEMAP_EXTENTS = 4096, 1024

_FLAGS = struct.Struct("=I4x")
_INFO = struct.Struct("=Q8x16s992x")  # struct btrfs_ioctl_fs_info_args: the highest device ID, the UUID
_DEVICE = struct.Struct("=Q24xQ4056x")  # struct btrfs_ioctl_dev_info_args: ID, size
_NAME = struct.Struct("=8x4088s")  # struct btrfs_ioctl_vol_args
_REMOVED = struct.Struct("=16xQ32xQ4032x")  # struct btrfs_ioctl_vol_args_v2: flags, device ID
_RECEIVED = struct.Struct("=16sQ176x")  # struct btrfs_ioctl_received_subvol_args: UUID, transaction
_BLOCK_GROUP = struct.Struct("<Q")  # struct btrfs_block_group_item: used
_TRIMMED = struct.Struct("=3Q")  # struct fstrim_range: start, length, smallest extent
_CHUNK = struct.Struct("<Q16xQ16xQQ")  # struct btrfs_chunk: length, type, and the device and offset of its first stripe
_SNAPSHOT = struct.Struct("=q8xQ32x4040s")  # struct btrfs_ioctl_vol_args_v2: source, flags, name
_SEARCH_KEY = struct.Struct("=7Q3I36x")  # tree; ranges of object, offset, transaction and type; count
_SEARCH_HEADER = struct.Struct("=8xQQII")  # object, offset, type, length
_LOOKUP = struct.Struct("=QQ4080s")  # tree, inode, path
_ROOT = struct.Struct("<247x16s32xQ")  # struct btrfs_root_item: UUID, ctransid
_INODE = struct.Struct("<Q16xQ")  # struct btrfs_inode_item: generation, nbytes
_REFERENCE = struct.Struct("<Q10x")  # struct btrfs_root_ref: the directory; the name follows
_FILE_EXTENT = struct.Struct("<16xB3xB4Q")  # struct btrfs_file_extent_item, unless its data is inline
_RANGE = struct.Struct("=3QI20x")  # struct btrfs_ioctl_defrag_range_args: start, length, flags, threshold
_MAP = struct.Struct("=QQ4xII4x")  # struct fiemap: start, length, extents found, room for extents
_MAPPED = struct.Struct("=Q8xQ16xI12x")  # struct fiemap_extent: start, length, flags


class ExtentPart(NamedTuple):
    """Bytes of a file at ``offset``. They are in the extent at ``address``, which began at ``extent_offset``."""

    offset: int
    size_bytes: int
    address: int
    extent_offset: int
    extent_bytes: int
    is_written: bool


class Inode(NamedTuple):
    """A file. Its ``number`` can be reused, but not together with its ``generation``."""

    number: int
    generation: int
    used_bytes: int


class _Item(NamedTuple):
    object_id: int
    offset: int
    kind: int
    content: bytes


@contextlib.contextmanager
def opened(path: Path) -> Iterator[int]:
    with closing_fd(os.open(path, os.O_RDONLY | os.O_CLOEXEC)) as descriptor:
        yield descriptor


def is_nocow(descriptor: int) -> bool:
    return bool(_read_flags(descriptor) & _NOCOW_FLAG)


def set_nocow(path: Path) -> None:
    """Disable copy-on-write, checksums and compression for an empty file, or for the new files of a directory."""
    with opened(path) as descriptor:
        flags = _read_flags(descriptor) & ~_COMPRESSION_FLAGS
        fcntl.ioctl(descriptor, _SET_FLAGS, _FLAGS.pack(flags))  # the kernel rejects both changes in one call
        fcntl.ioctl(descriptor, _SET_FLAGS, _FLAGS.pack(flags | _NOCOW_FLAG))


def snapshot_read_only(subvolume: Path, target: Path) -> None:
    """Starting a program would double the time for which a restore point pauses its pods."""
    with opened(subvolume) as source, opened(target.parent) as parent:
        fcntl.ioctl(parent, _CREATE_SNAPSHOT, bytearray(_SNAPSHOT.pack(source, _READ_ONLY, os.fsencode(target.name))))


def find_nested_subvolume(subvolume: Path) -> str:
    """Return the relative path of a subvolume inside this one, or ""."""
    with opened(subvolume) as descriptor:
        tree, _ = _look_up(descriptor, _OWN_TREE, _TOP_INODE)
        for _, item in _search(descriptor, _ROOT_TREE, tree, _ROOT_REFERENCE):
            _, directory = _look_up(descriptor, tree, *_REFERENCE.unpack_from(item))
            return os.fsdecode(directory + item[_REFERENCE.size :])
    return ""


def read_last_change(subvolume: Path) -> int:
    """Return the last committed transaction that changed a file. A snapshot inherits the number from its source."""
    return read_root(subvolume)[1]


def set_received(subvolume: Path, snapshot: Path) -> None:
    """Let `btrfs receive` apply changes to this subvolume that are sent with ``snapshot`` as their parent."""
    with opened(subvolume) as descriptor:
        fcntl.ioctl(descriptor, _SET_RECEIVED, bytearray(_RECEIVED.pack(*read_root(snapshot))))


def commit(mount_point: Path) -> None:
    """Bring the trees up to date with the data on disk. Unlike a sync, this does not write the page cache."""
    with opened(mount_point) as descriptor:
        fcntl.ioctl(descriptor, _WAIT_FOR_COMMIT, fcntl.ioctl(descriptor, _START_COMMIT, bytes(8)))


def list_changed_inodes(descriptor: int, transaction: int) -> Iterator[Inode]:
    """Yield a subvolume's files that have changed since a transaction, and some that are stored beside them.

    The kernel skips the older parts of the tree, so the time does not depend on the number of unchanged files.
    """
    number = _TOP_INODE
    while number < _ORPHANS and (
        batch := _search_once(descriptor, _OWN_TREE, (number, _ORPHANS), _INODE_ITEM, (0, 0), transaction)
    ):
        yield from (
            Inode(each.object_id, *_INODE.unpack_from(each.content)) for each in batch if each.kind == _INODE_ITEM
        )
        number = batch[-1].object_id + 1  # skips the rest of a large file's extents


def find_inode(descriptor: int, other: Inode) -> Inode | None:
    """Return the same file as it is in this subvolume, given a file of one of its snapshots or of its source."""
    items = _search(descriptor, _OWN_TREE, other.number, _INODE_ITEM, 0, 1)
    found = (Inode(other.number, *_INODE.unpack_from(item)) for _, item in items)
    return next((each for each in found if each.generation == other.generation), None)


def is_deleting_subvolumes(mount_point: Path) -> bool:
    """Return whether the kernel is still freeing the space of a deleted subvolume."""
    with opened(mount_point) as descriptor:
        return any(_search(descriptor, _ROOT_TREE, _ORPHANS, _ORPHAN_ITEM))


def find_change_counters(mount_point: Path) -> tuple[str, ...]:
    """Return the files with the newest transaction's number, and with the space of writes that are in none yet."""
    counters = _allocation_counters(mount_point)
    return str(counters.parents[1] / "generation"), str(counters / "bytes_may_use")


def _allocation_counters(mount_point: Path) -> Path:
    with opened(mount_point) as descriptor:
        _, file_system = _read_info(descriptor)
    allocation = Path("/sys/fs/btrfs", str(uuid.UUID(bytes=file_system)), "allocation")
    return allocation / "mixed" if (allocation / "mixed").exists() else allocation / "data"


def pending_bytes(mount_point: Path) -> int:
    """Return the space that recent writes may need. statvfs(3) counts it as free until the next commit."""
    counters = _allocation_counters(mount_point)
    dirty_bytes = 1024 * int(Path("/proc/meminfo").read_bytes().partition(b"\nDirty:")[2].split()[0])
    unwritten_bytes = int((counters / "bytes_may_use").read_bytes())
    if counters.name == "mixed":
        unwritten_bytes -= int((counters.parent / "global_rsv_reserved").read_bytes())
    # In mixed block groups, the counter includes a worst-case estimate for metadata, many times the data's size.
    return max(min(unwritten_bytes, dirty_bytes), 0) + int((counters / "bytes_reserved").read_bytes())


def device_bytes(mount_point: Path) -> int:
    """Return how much of its newest device the file system may use."""
    with opened(mount_point) as descriptor:
        buffer = bytearray(_DEVICE.pack(_read_info(descriptor)[0], 0))
        fcntl.ioctl(descriptor, _DEVICE_INFO, buffer)
    return int(_DEVICE.unpack(buffer)[1])


def newest_device(mount_point: Path) -> int:
    """Return the ID of the only device that is not a seed."""
    with opened(mount_point) as descriptor:
        return _read_info(descriptor)[0]


def register_device(device: str) -> None:
    """Name a device for the next mount. In Linux 6.1, the option device= makes a mount read-only if the device is."""
    with opened(_CONTROL) as control:
        fcntl.ioctl(control, _SCAN_DEVICE, bytearray(_NAME.pack(os.fsencode(device))))


def add_device(mount_point: Path, device: str) -> None:
    with opened(mount_point) as descriptor:
        fcntl.ioctl(descriptor, _ADD_DEVICE, bytearray(_NAME.pack(os.fsencode(device))))


def remove_device(mount_point: Path, device: int) -> None:
    """Move a device's data to the newest one, which takes as long as a copy. Does nothing if it has been removed."""
    with opened(mount_point) as descriptor:
        if any(_search(descriptor, _CHUNK_TREE, _DEVICES, _DEVICE_ITEM, device, device + 1)):
            fcntl.ioctl(descriptor, _REMOVE_DEVICE, bytearray(_REMOVED.pack(_DEVICE_BY_ID, device)))


def list_chunks(mount_point: Path, kind: int) -> dict[int, int]:
    """Return the lengths of the newest device's chunks of exactly this type, by their addresses."""
    with opened(mount_point) as descriptor:
        newest, _ = _read_info(descriptor)
        items = _search(descriptor, _CHUNK_TREE, _CHUNKS, _CHUNK_ITEM)
        chunks = {start: _CHUNK.unpack_from(item) for start, item in items}
    return {start: chunk[0] for start, chunk in chunks.items() if chunk[1:3] == (kind, newest)}


def read_seed_usage(mount_point: Path) -> dict[int, int]:
    """Return how many bytes of each seed device the file system still uses."""
    used: dict[int, int] = {}
    with opened(mount_point) as descriptor:
        newest, _ = _read_info(descriptor)
        for start, chunk in _search(descriptor, _CHUNK_TREE, _CHUNKS, _CHUNK_ITEM):
            if (device := _CHUNK.unpack_from(chunk)[2]) != newest:
                groups = itertools.chain.from_iterable(
                    _search(descriptor, tree, start, _BLOCK_GROUP_ITEM) for tree in (_EXTENT_TREE, _BLOCK_GROUP_TREE)
                )
                with contextlib.suppress(FileNotFoundError, StopIteration):  # it has just been moved
                    used[device] = used.get(device, 0) + _BLOCK_GROUP.unpack_from(next(groups)[1])[0]
    return used


def resize(mount_point: Path, size_bytes: int) -> None:
    """Change ``device_bytes``. Shrinking moves the data that lies beyond the new end."""
    with opened(mount_point) as descriptor:
        size = b"%d:%d" % (_read_info(descriptor)[0], size_bytes)
        fcntl.ioctl(descriptor, _RESIZE, bytearray(_NAME.pack(size)))


def trim(mount_point: Path) -> None:
    """Discard the unused blocks of the device."""
    with opened(mount_point) as descriptor:
        fcntl.ioctl(descriptor, _TRIM, bytearray(_TRIMMED.pack(0, _LAST, _TRIMMED_BYTES_MIN)))


def list_device_ranges(descriptor: int) -> Iterator[tuple[int, int]]:
    """Yield the start and end of a file's extents on the newest device. One that is being moved is left out."""
    chunks = dict(_search(descriptor, _CHUNK_TREE, _CHUNKS, _CHUNK_ITEM))
    starts, (newest_device, _) = list(chunks), _read_info(descriptor)
    for extent in list_extents(descriptor):
        start = starts[bisect.bisect(starts, extent.address) - 1]
        chunk_bytes, _, device, on_device = _CHUNK.unpack_from(chunks[start])
        is_in_place = (start, chunks[start]) in _search(descriptor, _CHUNK_TREE, _CHUNKS, _CHUNK_ITEM, start, start + 1)
        if is_in_place and device == newest_device and 0 <= (skipped := extent.address - start) < chunk_bytes:
            yield on_device + skipped, on_device + skipped + extent.extent_bytes


def list_extent_parts(descriptor: int, start: int = 0, end: int = _LAST) -> Iterator[ExtentPart]:
    """Yield a file's references to uncompressed extents of which it uses only a part."""
    return (each for each in list_extents(descriptor, start, end) if each.size_bytes < each.extent_bytes)


def list_extents(descriptor: int, start: int = 0, end: int = _LAST) -> Iterator[ExtentPart]:
    """Yield a file's references to uncompressed extents."""
    for offset, item in _search(descriptor, _OWN_TREE, os.fstat(descriptor).st_ino, _EXTENT_DATA, start, end):
        if len(item) == _FILE_EXTENT.size:
            compression, kind, address, extent_bytes, skipped_bytes, size_bytes = _FILE_EXTENT.unpack(item)
            if kind and not compression and extent_bytes:
                yield ExtentPart(
                    offset, size_bytes, address, offset - skipped_bytes, extent_bytes, kind != _PREALLOCATED
                )


def is_shared(descriptor: int, start: int, end: int) -> bool:
    """Return whether a snapshot or another file uses any extent in a range of the file."""
    while start < end:
        buffer = bytearray(_MAP.pack(start, end - start, 0, _FIEMAP_EXTENTS) + bytes(_MAPPED.size * _FIEMAP_EXTENTS))
        fcntl.ioctl(descriptor, _FIEMAP, buffer)
        count, start = _MAP.unpack_from(buffer)[2], end
        for offset, size_bytes, flags in _MAPPED.iter_unpack(buffer[_MAP.size :][: count * _MAPPED.size]):
            if flags & _SHARED:
                return True
            start = offset + size_bytes
    return False


def rewrite(descriptor: int, start: int, end: int) -> None:
    """Move a range of a file to new extents. Programs may keep using the file, and its times do not change."""
    # Only the flag that asks for compression overrides the kernel's choice of extents. NOCOW files stay uncompressed.
    flags = _START_WRITING | (_FORCE_REWRITE if is_nocow(descriptor) else 0)
    fcntl.ioctl(descriptor, _DEFRAGMENT, _RANGE.pack(start, end - start, flags, (1 << 32) - 1))


def _read_info(descriptor: int) -> tuple[int, bytes]:
    newest_device, file_system = _INFO.unpack(fcntl.ioctl(descriptor, _FILE_SYSTEM_INFO, bytes(_INFO.size)))
    return newest_device, file_system


def read_root(subvolume: Path) -> tuple[bytes, int]:
    """Return a subvolume's UUID and its last change."""
    with opened(subvolume) as descriptor:
        tree, _ = _look_up(descriptor, _OWN_TREE, _TOP_INODE)
        return max(_ROOT.unpack_from(item) for _, item in _search(descriptor, _ROOT_TREE, tree, _ROOT_ITEM))


def _read_flags(descriptor: int) -> int:
    return int(_FLAGS.unpack(fcntl.ioctl(descriptor, _GET_FLAGS, bytes(_FLAGS.size)))[0])


def _look_up(descriptor: int, tree: int, inode: int) -> tuple[int, bytes]:
    """Return the tree's ID, and the path of a directory in it, which is empty or ends with a slash."""
    buffer = bytearray(_LOOKUP.pack(tree, inode, b""))
    fcntl.ioctl(descriptor, _INODE_LOOKUP, buffer)
    tree, _, path = _LOOKUP.unpack(buffer)
    return tree, path.partition(b"\0")[0]


def _search(
    descriptor: int, tree: int, object_id: int, kind: int, start: int = 0, end: int = _LAST
) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the content of an object's items of one kind."""
    while start < end and (batch := _search_once(descriptor, tree, (object_id, object_id), kind, (start, end - 1))):
        yield from ((each.offset, each.content) for each in batch)
        start = batch[-1].offset + 1


def _search_once(
    descriptor: int, tree: int, objects: tuple[int, int], kind: int, offsets: tuple[int, int], transaction: int = 0
) -> list[_Item]:
    """Return the first items between two keys. Between different objects, they include those of other kinds."""
    key = _SEARCH_KEY.pack(tree, *objects, *offsets, transaction, _LAST, kind, kind, _ARGUMENT_BYTES)
    buffer = bytearray(key.ljust(_ARGUMENT_BYTES, b"\0"))
    fcntl.ioctl(descriptor, _TREE_SEARCH, buffer)
    items, position = [], _SEARCH_KEY.size
    for _ in range(_SEARCH_KEY.unpack_from(buffer)[-1]):
        object_id, offset, found_kind, length = _SEARCH_HEADER.unpack_from(buffer, position)
        position += _SEARCH_HEADER.size + length
        items.append(_Item(object_id, offset, found_kind, bytes(buffer[position - length : position])))
    return items
