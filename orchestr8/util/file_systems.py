"""Identifies the file system that holds a file. Blocking. Sources: proc_pid_fdinfo(5), proc_pid_mountinfo(5)."""

from __future__ import annotations

import ctypes
import os
import struct
from pathlib import Path

from orchestr8.util import syscalls
from orchestr8.util.descriptors import closing_fd

# On these, a block that fallocate(2) has allocated can be overwritten even if the disk is full. btrfs needs NOCOW for
# that, and an overlay passes the call on. ZFS and bcachefs copy on write, and a file server promises nothing.
RESERVING_TYPES = frozenset({"ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "tmpfs", "overlay"})
_AT_SYMLINK_NOFOLLOW, _STATX_BTIME, _STATX_BYTES, _BTIME_OFFSET = 0x100, 0x800, 256, 80


def mount_id(descriptor: int) -> int:
    """Return the ID of an open file's mount. Unlike ``st_dev``, it is the same in nested btrfs subvolumes."""
    return int(Path(f"/proc/self/fdinfo/{descriptor}").read_bytes().partition(b"mnt_id:")[2].split()[0])


def file_system_type(path: Path) -> str:
    """Return a type such as ``ext4``, or "" if the mount table does not list the path's mount. Raises OSError."""
    with closing_fd(os.open(path, os.O_PATH | os.O_CLOEXEC)) as descriptor:
        prefix = b"%d " % mount_id(descriptor)
    lines = (line for line in Path("/proc/self/mountinfo").read_bytes().split(b"\n") if line.startswith(prefix))
    return os.fsdecode(next(lines, b"").partition(b" - ")[2].partition(b" ")[0])


def fit_to_disk(max_bytes: int, percent: float, path: Path) -> int:
    """Return a limit that is at most a percentage of the disk that holds, or will hold, the path. Raises OSError."""
    disk = os.statvfs(next(each for each in (path, *path.parents) if each.exists()))
    return min(max_bytes, int(disk.f_blocks * disk.f_frsize * percent / 100) or max_bytes)


def birth_ns(directory: int, name: str) -> int:
    """Return when a file was created, or 0 if its file system does not record that. Source: statx(2)."""
    result = ctypes.create_string_buffer(_STATX_BYTES)
    syscalls.libc.statx(directory, os.fsencode(name), _AT_SYMLINK_NOFOLLOW, _STATX_BTIME, result)
    seconds, nanoseconds = struct.unpack_from("qI", result, _BTIME_OFFSET)
    return int(seconds * 10**9 + nanoseconds) if struct.unpack_from("I", result)[0] & _STATX_BTIME else 0
