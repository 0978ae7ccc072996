"""The system calls that Python lacks and that both confinement and mounts need. Blocking.

Sources: open_tree(2), mount_setattr(2). These calls have the same numbers on every architecture.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

AT_FDCWD = -100
_OPEN_TREE, _MOUNT_SETATTR = 428, 442
_AT_EMPTY_PATH, _AT_RECURSIVE, _OPEN_TREE_CLONE = 0x1000, 0x8000, 1
ATTR_RDONLY, ATTR_NOSUID, ATTR_NODEV, ATTR_NOEXEC, ATTR_NOSYMFOLLOW = 1, 2, 4, 8, 0x200000
MS_PRIVATE, MS_SLAVE = 1 << 18, 1 << 19

libc = ctypes.CDLL(None, use_errno=True)


def checked(result: int, path: str) -> int:
    """Return the result of a C function. Raises OSError if it is negative."""
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), path)
    return result


def clone_mount(source: str | Path, attributes: int, propagation: int, *, recursive: bool) -> int:
    """Return a descriptor for a bind mount that is not attached anywhere. Raises OSError."""
    scope = _AT_RECURSIVE if recursive else 0
    flags = _OPEN_TREE_CLONE | os.O_CLOEXEC | scope
    tree = checked(libc.syscall(_OPEN_TREE, AT_FDCWD, os.fsencode(source), flags), str(source))
    try:
        mount_attr = (ctypes.c_uint64 * 4)(attributes, 0, propagation, 0)
        size = ctypes.c_size_t(ctypes.sizeof(mount_attr))
        checked(libc.syscall(_MOUNT_SETATTR, tree, b"", _AT_EMPTY_PATH | scope, mount_attr, size), str(source))
    except OSError:
        os.close(tree)
        raise
    return tree
