"""Applies a pod's fsGroup to a volume. Blocking.

With fsGroup, every file in a volume is assigned to the group, which gets read and write access (read access for a
read-only volume). Directories also get the setgid bit. Symlinks are never followed, and each file is changed through
its descriptor so that a running container cannot swap it for something else. Source: Kubernetes, "Configure volume
permission and ownership change policy for Pods".
"""

from __future__ import annotations

import contextlib
import os
import stat
from pathlib import Path

from orchestr8.util.confinement import ConfinedDirectory, WalkEntry
from orchestr8.util.descriptors import closing_fd
from orchestr8.worker.agent.host.volumes.base import FsGroupOwnership

_READ_WRITE, _READ, _ENTER = 0o660, 0o440, 0o110


def apply_fs_group(root: str, ownership: FsGroupOwnership) -> None:
    """Apply fsGroup ownership to the files under ``root``. Raises OSError."""
    with ConfinedDirectory(root) as volume:
        if ownership.on_root_mismatch and _has_ownership(os.fstat(volume.descriptor), ownership):
            return
        for entry in volume.walk(one_file_system=False):
            with contextlib.suppress(FileNotFoundError):  # removed during the walk
                _change_owner(entry, ownership)
        _set_group_and_mode(f"/proc/self/fd/{volume.descriptor}", os.fstat(volume.descriptor), ownership)


def _change_owner(entry: WalkEntry, ownership: FsGroupOwnership) -> None:
    with closing_fd(os.open(entry.name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=entry.parent)) as descriptor:
        status = os.fstat(descriptor)
        if stat.S_ISLNK(status.st_mode):
            os.chown(entry.name, -1, ownership.gid, dir_fd=entry.parent, follow_symlinks=False)
        else:
            _set_group_and_mode(f"/proc/self/fd/{descriptor}", status, ownership)


def _set_group_and_mode(path: str, status: os.stat_result, ownership: FsGroupOwnership) -> None:
    if status.st_gid != ownership.gid:
        os.chown(path, -1, ownership.gid)
    mode = stat.S_IMODE(status.st_mode)
    if mode | _mask(status, ownership) != mode or status.st_gid != ownership.gid:  # chown may have cleared bits
        Path(path).chmod(mode | _mask(status, ownership))


def _mask(status: os.stat_result, ownership: FsGroupOwnership) -> int:
    mask = _READ if ownership.read_only else _READ_WRITE
    return mask | _ENTER | stat.S_ISGID if stat.S_ISDIR(status.st_mode) else mask


def _has_ownership(root: os.stat_result, ownership: FsGroupOwnership) -> bool:
    mask = _mask(root, ownership)
    return root.st_gid == ownership.gid and root.st_mode & mask == mask
