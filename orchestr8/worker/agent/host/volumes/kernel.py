"""Wraps the few calls of the kernel that Python lacks and that volumes need to be safe. Blocking.

A container may put symlinks into its volume at any time, to reach files of the host. ``open_beneath`` opens a path that
cannot leave a folder whatever symlinks lie in it: the kernel checks while it walks, so nobody can change the way in
between. ``open_or_create`` takes each step in this manner, from the descriptor of the step before. Sources: openat2(2),
mount(2), open_tree(2), move_mount(2), mount_setattr(2); the numbers of the newer calls are the same on every
architecture.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import re
from pathlib import Path

_OPEN_TREE, _MOVE_MOUNT, _OPENAT2, _MOUNT_SETATTR = 428, 429, 437, 442
_RESOLVE_NO_MAGICLINKS, _RESOLVE_BENEATH, _RESOLVE_IN_ROOT = 0x02, 0x08, 0x10
_AT_FDCWD, _AT_EMPTY_PATH, _AT_RECURSIVE = -100, 0x1000, 0x8000
_OPEN_TREE_CLONE, _MOVE_FROM_DESCRIPTOR = 1, 4
_MS_BIND, _MS_REC, _MS_SLAVE = 0x1000, 0x4000, 1 << 19
_MNT_DETACH = 2
_ATTR_RDONLY = 1

_ESCAPED = re.compile(rb"\\([0-7]{3})")  # how proc_pid_mountinfo(5) writes a space and the like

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


def open_beneath(folder: int, path: str) -> int:
    """Return a descriptor (O_PATH) of ``path`` below the open ``folder``. Raises OSError; EXDEV: it leads out."""
    return _open(folder, path, _OpenHow(os.O_PATH | os.O_CLOEXEC, 0, _RESOLVE_BENEATH | _RESOLVE_NO_MAGICLINKS))


def open_folder_in_root(root: int, path: str) -> int:
    """Return a descriptor (O_PATH) of the folder at ``path`` for a process with this ``root``. Raises OSError."""
    flags = os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC
    return _open(root, path, _OpenHow(flags, 0, _RESOLVE_IN_ROOT | _RESOLVE_NO_MAGICLINKS))


def _open(folder: int, path: str, how: _OpenHow) -> int:
    return _checked(
        _libc.syscall(_OPENAT2, folder, path.encode(), ctypes.byref(how), ctypes.c_size_t(ctypes.sizeof(how))), path
    )


def bind(source: str, target: str) -> None:
    """Mount ``source`` at ``target``, too. Raises OSError."""
    _checked(_libc.mount(source.encode(), target.encode(), None, ctypes.c_ulong(_MS_BIND), None), target)


def copy_tree(source: str, target: str, *, read_only: bool = False) -> None:
    """Mount what is at ``source``, with all that is mounted below it, at ``target``, too; later mounts of the host
    appear.

    Nothing goes the other way: unmounting the copy must never unmount what the host has there. So the copy is cut off
    before it has a place. Raises OSError (ENOSYS before Linux 5.12).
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
    # A place in a shared folder made it shared again, with its own copies alone.
    _checked(_libc.mount(None, target.encode(), None, ctypes.c_ulong(_MS_SLAVE | _MS_REC), None), target)


def detach(target: str) -> None:
    """Unmount ``target`` at once for processes that come, and later for those that still use it. Raises OSError."""
    _checked(_libc.umount2(os.fsencode(target), _MNT_DETACH), target)


def mounted_below(folder: Path) -> list[str]:
    """Return where something is mounted, ``folder`` itself included, in the order of their mounting.

    The kernel's table also shows the names that containers give their folders: any bytes but those that end a field or
    a line.
    """
    lines = Path("/proc/self/mountinfo").read_bytes().split(b"\n")
    raw = (line.split(b" ")[4] for line in lines if line)
    targets = [os.fsdecode(_ESCAPED.sub(lambda match: bytes((int(match[1], 8),)), target)) for target in raw]
    return [target for target in targets if target == str(folder) or target.startswith(f"{folder}/")]


def sync(folder: int) -> None:
    """Write everything of the open folder's file system to its disk before returning. Raises OSError."""
    _checked(_libc.syncfs(folder), "")


def _checked(answer: int, path: str) -> int:
    if answer < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), path)
    return answer


def leads_outside(error: OSError) -> bool:
    """Return whether a path could not be opened because it leads out of its folder."""
    return error.errno in (errno.ELOOP, errno.EXDEV)


def open_or_create(folder: int, path: str, mode: int) -> int:
    """Return a descriptor of ``path``; folders that are missing are made with ``mode``. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        return open_beneath(folder, path)
    current = os.dup(folder)
    try:
        for step in [name for name in path.split("/") if name not in ("", ".")]:
            try:
                below = open_beneath(current, step)
            except FileNotFoundError:
                below = _made(current, step, mode)
            os.close(current)
            current = below
        return os.dup(current)
    finally:
        os.close(current)


def create_file(folder: int, path: str, mode: int) -> None:
    """Make an empty file, in a folder that must be there. Raises OSError; FileExistsError for a symlink, too."""
    parent_path, _, name = path.rpartition("/")
    parent = open_beneath(folder, parent_path or ".")
    try:
        os.close(os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_CLOEXEC, mode, dir_fd=parent))
    finally:
        os.close(parent)


def _made(folder: int, name: str, mode: int) -> int:
    with contextlib.suppress(FileExistsError):
        os.mkdir(name, dir_fd=folder)
    made = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=folder)
    os.fchmod(made, mode)
    return made
