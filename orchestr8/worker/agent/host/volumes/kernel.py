"""Wrappers for the system calls that Python lacks and that safe volume handling needs. Blocking.

A container can add symlinks to its volume at any time in an attempt to reach host files. ``open_beneath`` opens a path
that cannot escape a directory, whatever symlinks it contains. The kernel checks during path resolution, so there is no
race. ``open_or_create`` opens each component in the same way, relative to the descriptor of the previous one.

Sources: openat2(2), mount(2), open_tree(2), move_mount(2), mount_setattr(2). The newer system calls have the same
numbers on every architecture.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

_OPEN_TREE, _MOVE_MOUNT, _OPENAT2, _MOUNT_SETATTR = 428, 429, 437, 442
_RESOLVE_NO_MAGICLINKS, _RESOLVE_BENEATH, _RESOLVE_IN_ROOT = 0x02, 0x08, 0x10
_AT_FDCWD, _AT_EMPTY_PATH, _AT_RECURSIVE = -100, 0x1000, 0x8000
_OPEN_TREE_CLONE, _MOVE_FROM_DESCRIPTOR = 1, 4
_MS_BIND, _MS_REC, _MS_SLAVE, _MS_SHARED = 0x1000, 0x4000, 1 << 19, 1 << 20
_REMOUNT_UNTRUSTED = 0x20 | 0x2 | 0x4 | 0x100  # MS_REMOUNT, MS_NOSUID, MS_NODEV, MS_NOSYMFOLLOW
_MNT_DETACH = 2
_ATTR_RDONLY = 1
_RENAME_EXCHANGE = 2
_OPEN_TRIES = 32

_ESCAPED = re.compile(rb"\\([0-7]{3})")  # proc_pid_mountinfo(5) escapes spaces and similar bytes in octal

_libc = ctypes.CDLL(None, use_errno=True)


class _OpenHow(ctypes.Structure):
    _fields_ = (("flags", ctypes.c_uint64), ("mode", ctypes.c_uint64), ("resolve", ctypes.c_uint64))


class _MountAttr(ctypes.Structure):
    _fields_ = (
        ("attr_set", ctypes.c_uint64),
        ("attr_clr", ctypes.c_uint64),
        ("propagation", ctypes.c_uint64),
        ("userns_fd", ctypes.c_uint64),
    )


def open_beneath(directory: int, path: str) -> int:
    """Return an O_PATH descriptor for ``path`` under an open directory. Raises OSError (EXDEV if it escapes)."""
    return _open(directory, path, _OpenHow(os.O_PATH | os.O_CLOEXEC, 0, _RESOLVE_BENEATH | _RESOLVE_NO_MAGICLINKS))


def open_directory_in_root(root: int, path: str) -> int:
    """Return an O_PATH descriptor for the directory ``path``, resolved as if chrooted to ``root``. Raises OSError."""
    flags = os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC
    return _open(root, path, _OpenHow(flags, 0, _RESOLVE_IN_ROOT | _RESOLVE_NO_MAGICLINKS))


def open_in_root(root: int, path: str) -> int:
    """Like ``open_directory_in_root``, for any type of file."""
    return _open(root, path, _OpenHow(os.O_PATH | os.O_CLOEXEC, 0, _RESOLVE_IN_ROOT | _RESOLVE_NO_MAGICLINKS))


def _open(directory: int, path: str, how: _OpenHow) -> int:
    """Call openat2, which fails with EAGAIN if it follows ``..`` while anything on the host is mounted or renamed."""
    arguments = (_OPENAT2, directory, path.encode(), ctypes.byref(how), ctypes.c_size_t(ctypes.sizeof(how)))
    for _ in range(_OPEN_TRIES - 1):
        with contextlib.suppress(BlockingIOError):
            return _checked(_libc.syscall(*arguments), path)
    return _checked(_libc.syscall(*arguments), path)


def bind(source: str, target: str) -> None:
    """Bind-mount ``source`` at ``target``. Raises OSError."""
    _checked(_libc.mount(source.encode(), target.encode(), None, ctypes.c_ulong(_MS_BIND), None), target)


def copy_tree(source: str, target: str, *, read_only: bool = False) -> None:
    """Recursively bind-mount ``source`` at ``target``, propagating later host mounts into the copy.

    Nothing propagates back: unmounting the copy must never unmount anything on the host. The copy is therefore made a
    slave mount before it is attached. Raises OSError (ENOSYS before Linux 5.12).
    """
    flags = _OPEN_TREE_CLONE | _AT_RECURSIVE | os.O_CLOEXEC
    tree = _checked(_libc.syscall(_OPEN_TREE, _AT_FDCWD, source.encode(), flags), source)
    try:
        attributes = _MountAttr(attr_set=_ATTR_RDONLY if read_only else 0, propagation=_MS_SLAVE)
        size = ctypes.c_size_t(ctypes.sizeof(attributes))
        how = _AT_EMPTY_PATH | _AT_RECURSIVE
        _checked(_libc.syscall(_MOUNT_SETATTR, tree, b"", how, ctypes.byref(attributes), size), target)
        _checked(_libc.syscall(_MOVE_MOUNT, tree, b"", _AT_FDCWD, target.encode(), _MOVE_FROM_DESCRIPTOR), target)
    finally:
        os.close(tree)
    # Attaching under a shared mount made the copy shared again, though only with its own copies.
    _checked(_libc.mount(None, target.encode(), None, ctypes.c_ulong(_MS_SLAVE | _MS_REC), None), target)


def make_shared(directory: Path) -> None:
    """Let mounts under a directory propagate between the host and containers. Raises OSError."""
    path = os.fsencode(directory)
    covering = [each for each in _mount_table() if (path + b"/").startswith(each.point.rstrip(b"/") + b"/")]
    _, point, options = max(reversed(covering), key=lambda each: len(each.point), default=(b"", b"", b""))
    if b" shared:" in options.partition(b" - ")[0]:  # the default under systemd
        return
    if point != path:
        _checked(_libc.mount(path, path, None, ctypes.c_ulong(_MS_BIND | _MS_REC), None), str(directory))
    _checked(_libc.mount(None, path, None, ctypes.c_ulong(_MS_SHARED | _MS_REC), None), str(directory))


def distrust(target: str) -> None:
    """Disable symlinks, devices and setuid bits on a mount whose files others can change. Raises OSError."""
    _checked(_libc.mount(None, os.fsencode(target), None, ctypes.c_ulong(_MS_BIND | _REMOUNT_UNTRUSTED), None), target)


def detach(target: str) -> None:
    """Lazily unmount ``target``: processes that already use it keep their access. Raises OSError."""
    _checked(_libc.umount2(os.fsencode(target), _MNT_DETACH), target)


def mounted_below(directory: Path) -> list[str]:
    """Return the mount points at or under a directory, in the order they were mounted."""
    prefix = os.fsencode(directory) + b"/"
    return [os.fsdecode(point) for _, point, _ in _mount_table() if (point + b"/").startswith(prefix)]


def mounts_of(device: str, process: str = "self", root: str = "/") -> list[str]:
    """Return where a process has the device's directory ``root``, or any below it, in the order they were mounted."""
    source, prefix = os.fsencode(device), os.fsencode(root)
    mounts = _mount_table(process)
    return [os.fsdecode(each.point) for each in mounts if each.source == source and each.root.startswith(prefix)]


def device_at(directory: Path) -> str:
    """Return the device that is mounted at a directory, under the name that the mount table has for it, or ""."""
    point = os.fsencode(directory.resolve())
    return next((os.fsdecode(each.source) for each in _mount_table() if each.point == point), "")


class _Mount(NamedTuple):
    root: bytes  # the mounted directory within its file system
    point: bytes
    rest: bytes

    @property
    def source(self) -> bytes:
        return self.rest.partition(b" - ")[2].split(b" ")[1]


def _mount_table(process: str = "self") -> Iterator[_Mount]:
    """Yield each mount of a process.

    The table includes directory names chosen by containers, which may contain any bytes except field and line
    separators.
    """
    for line in filter(None, Path("/proc", process, "mountinfo").read_bytes().split(b"\n")):
        root, point, rest = line.split(b" ", 5)[3:]
        if b"\\" in point:
            point = _ESCAPED.sub(lambda match: bytes((int(match[1], 8),)), point)
        yield _Mount(root, point, rest)


def sync(directory: int) -> None:
    """Flush the file system that contains an open directory to disk. Raises OSError."""
    _checked(_libc.syncfs(directory), "")


def exchange(first: Path, second: Path) -> None:
    """Atomically swap two directory entries. Raises OSError."""
    result = _libc.renameat2(_AT_FDCWD, os.fsencode(first), _AT_FDCWD, os.fsencode(second), _RENAME_EXCHANGE)
    _checked(result, str(second))


def _checked(result: int, path: str) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), path)
    return result


def leads_outside(error: OSError) -> bool:
    """Return whether an open failed because the path escapes its directory."""
    return error.errno in (errno.ELOOP, errno.EXDEV)


def open_or_create(directory: int, path: str, mode: int) -> int:
    """Return a descriptor for ``path``, creating missing directories with ``mode``. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        return open_beneath(directory, path)
    current = os.dup(directory)
    try:
        for step in [name for name in path.split("/") if name not in ("", ".")]:
            try:
                child = open_beneath(current, step)
            except FileNotFoundError:
                child = _create_directory(current, step, mode)
            os.close(current)
            current = child
        return os.dup(current)
    finally:
        os.close(current)


def create_file(directory: int, path: str, mode: int) -> None:
    """Create an empty file in an existing directory. Raises OSError (FileExistsError for a symlink too)."""
    parent_path, _, name = path.rpartition("/")
    parent = open_beneath(directory, parent_path or ".")
    try:
        os.close(os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_CLOEXEC, mode, dir_fd=parent))
    finally:
        os.close(parent)


def _create_directory(directory: int, name: str, mode: int) -> int:
    with contextlib.suppress(FileExistsError):
        os.mkdir(name, dir_fd=directory)
    descriptor = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)
    os.fchmod(descriptor, mode)
    return descriptor
