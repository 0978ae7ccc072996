"""Mounts and other system calls that Python lacks and that volumes need. Blocking.

Sources: mount(2), move_mount(2). The newer system calls have the same numbers on every architecture.
"""

from __future__ import annotations

import ctypes
import errno
import functools
import os
import re
from pathlib import Path
from typing import NamedTuple

from orchestr8.util.descriptors import closing_fd
from orchestr8.util.file_systems import mount_id
from orchestr8.util.syscalls import AT_FDCWD, ATTR_RDONLY, MS_SLAVE, checked, clone_mount, libc

_MOVE_MOUNT, _MOVE_FROM_DESCRIPTOR = 429, 4
_MS_BIND, _MS_REC, _MS_SHARED = 0x1000, 0x4000, 1 << 20
_REMOUNT_UNTRUSTED = 0x20 | 0x2 | 0x4 | 0x100  # MS_REMOUNT, MS_NOSUID, MS_NODEV, MS_NOSYMFOLLOW
_MNT_DETACH = 2
_RENAME_EXCHANGE = 2
_PUNCH_HOLE = 0x1 | 0x2  # FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE

_ESCAPED = re.compile(rb"\\([0-7]{3})")  # proc_pid_mountinfo(5) escapes spaces and similar bytes in octal


def bind(source: str, target: str) -> None:
    """Bind-mount ``source`` at ``target``. Raises OSError."""
    checked(libc.mount(source.encode(), target.encode(), None, ctypes.c_ulong(_MS_BIND), None), target)


def copy_tree(source: str, target: str, *, read_only: bool = False) -> None:
    """Recursively bind-mount ``source`` at ``target``, propagating later host mounts into the copy.

    Nothing propagates back: unmounting the copy must never unmount anything on the host. The copy is therefore made a
    slave mount before it is attached. Raises OSError (ENOSYS before Linux 5.12).
    """
    with closing_fd(clone_mount(source, ATTR_RDONLY if read_only else 0, MS_SLAVE, recursive=True)) as tree:
        checked(libc.syscall(_MOVE_MOUNT, tree, b"", AT_FDCWD, target.encode(), _MOVE_FROM_DESCRIPTOR), target)
    # Attaching under a shared mount made the copy shared again, though only with its own copies.
    checked(libc.mount(None, target.encode(), None, ctypes.c_ulong(MS_SLAVE | _MS_REC), None), target)


def make_shared(directory: Path) -> None:
    """Let mounts under a directory propagate between the host and containers. Raises OSError."""
    path = os.fsencode(directory)
    covering = [each for each in _mount_table() if (path + b"/").startswith(each.point.rstrip(b"/") + b"/")]
    _, point, options, *_ = max(reversed(covering), key=lambda each: len(each.point), default=_Mount(b"", b"", b""))
    if b" shared:" in options.partition(b" - ")[0]:  # the default under systemd
        return
    if point != path:
        checked(libc.mount(path, path, None, ctypes.c_ulong(_MS_BIND | _MS_REC), None), str(directory))
    checked(libc.mount(None, path, None, ctypes.c_ulong(_MS_SHARED | _MS_REC), None), str(directory))


def distrust(target: str) -> None:
    """Disable symlinks, devices and setuid bits on a mount whose files others can change. Raises OSError."""
    checked(libc.mount(None, os.fsencode(target), None, ctypes.c_ulong(_MS_BIND | _REMOUNT_UNTRUSTED), None), target)


def detach(target: str) -> None:
    """Lazily unmount ``target``: processes that already use it keep their access. Raises OSError."""
    checked(libc.umount2(os.fsencode(target), _MNT_DETACH), target)


def mounted_below(directory: Path) -> list[str]:
    """Return the mount points at or under a directory, in the order they were mounted."""
    prefix = os.fsencode(directory) + b"/"
    return [os.fsdecode(each.point) for each in _mount_table() if (each.point + b"/").startswith(prefix)]


def read_only_below(directory: Path) -> list[str]:
    """Return the mount points under a directory whose whole file system is read-only."""
    prefix = os.fsencode(directory) + b"/"
    found = (each for each in _mount_table() if each.point.startswith(prefix))
    return [os.fsdecode(each.point) for each in found if each.rest.rpartition(b" ")[2].startswith(b"ro")]


def mounts_of(device: str, process: str = "self", root: str = "/") -> list[str]:
    """Return where a process has the device's directory ``root``, or any below it, in the order they were mounted."""
    source, prefix = os.fsencode(device), os.fsencode(root)
    mounts = _mount_table(process)
    return [os.fsdecode(each.point) for each in mounts if each.source == source and each.root.startswith(prefix)]


def device_at(directory: Path) -> str:
    """Return the device that is mounted at a directory, under the name that the mount table has for it, or ""."""
    point = os.fsencode(directory.resolve())
    return next((os.fsdecode(each.source) for each in _mount_table() if each.point == point), "")


class Location(NamedTuple):
    """A directory as every mount table names it: by its file system's device number, and its path in that."""

    device: bytes
    path: bytes


def location_of(directory: str) -> Location:
    """Raises OSError."""
    with closing_fd(os.open(directory, os.O_PATH | os.O_CLOEXEC)) as descriptor:
        wanted, path = b"%d" % mount_id(descriptor), bytes(Path(f"/proc/self/fd/{descriptor}").readlink())
    for mount in (each for each in _mount_table() if each.id == wanted):
        return Location(mount.device, mount.root.rstrip(b"/") + path.removeprefix(mount.point.rstrip(b"/")))
    raise OSError(errno.ENOENT, "its file system is no longer mounted", directory)


def can_write_below(locations: list[Location], process: str) -> bool:
    """Return whether a process has a writable mount of one of the directories, or of anything in it. Raises OSError."""
    return any(
        each.device == location.device and (each.root + b"/").startswith(location.path.rstrip(b"/") + b"/")
        for each in _mount_table(process)
        if each.rest.startswith(b"rw")
        for location in locations
    )


class _Mount(NamedTuple):
    root: bytes  # the mounted directory within its file system
    point: bytes
    rest: bytes
    id: bytes = b""
    device: bytes = b""

    @property
    def source(self) -> bytes:
        return self.rest.partition(b" - ")[2].split(b" ")[1]


def _mount_table(process: str = "self") -> list[_Mount]:
    """Return each mount of a process.

    The table includes directory names chosen by containers, which may contain any bytes except field and line
    separators.
    """
    return _parse_mounts(Path("/proc", process, "mountinfo").read_bytes())


@functools.lru_cache(1)  # an idle worker reads the same table every few seconds
def _parse_mounts(table: bytes) -> list[_Mount]:
    rows = (line.split(b" ", 5) for line in table.split(b"\n") if line)
    return [
        _Mount(_unescaped(root), _unescaped(point), rest, number, device)
        for number, _, device, root, point, rest in rows
    ]


def _unescaped(path: bytes) -> bytes:
    return _ESCAPED.sub(lambda match: bytes((int(match[1], 8),)), path) if b"\\" in path else path


def sync(directory: int) -> None:
    """Flush the file system that contains an open directory to disk. Raises OSError."""
    checked(libc.syncfs(directory), "")


def allocate(descriptor: int, start: int, size_bytes: int) -> None:
    """Raises OSError. posix_fallocate(3) may write zeros instead, which would race with another writer."""
    checked(libc.fallocate(descriptor, 0, ctypes.c_int64(start), ctypes.c_int64(size_bytes)), "")


def punch_hole(descriptor: int, start: int, size_bytes: int) -> None:
    """Free a range of a file, which then reads as zeros. Raises OSError."""
    checked(libc.fallocate(descriptor, _PUNCH_HOLE, ctypes.c_int64(start), ctypes.c_int64(size_bytes)), "")


def exchange(first: Path, second: Path) -> None:
    """Atomically swap two directory entries. Raises OSError."""
    result = libc.renameat2(AT_FDCWD, os.fsencode(first), AT_FDCWD, os.fsencode(second), _RENAME_EXCHANGE)
    checked(result, str(second))
