"""Checks or creates the path of a hostPath volume, optionally confined to an allowed directory. Blocking.

``open_inside`` is for clusters that restrict hostPath volumes to certain directories. Anyone with write access there
can add symlinks at any time, so the kernel resolves the path (confinement.py) and the resulting descriptor is mounted.
Source: Kubernetes, "Volumes" (hostPath).
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path, PurePosixPath

from orchestr8.util.confinement import ConfinedDirectory, leads_outside
from orchestr8.util.trees import make_directories
from orchestr8.worker.agent.host.volumes.base import DEVICE, VolumeFailed

_KINDS = {
    "": "exists",
    DEVICE: "exists",
    "DirectoryOrCreate": "is_dir",
    "Directory": "is_dir",
    "FileOrCreate": "is_file",
    "File": "is_file",
    "Socket": "is_socket",
    "CharDevice": "is_char_device",
    "BlockDevice": "is_block_device",
}
_DIRECTORY_MODE, _FILE_MODE = 0o755, 0o644


def ensure(path: str, kind: str) -> None:
    """Check or create the path of a hostPath volume of type ``kind``. Raises VolumeFailed."""
    target = Path(path)
    if not target.exists():
        if kind in ("", "DirectoryOrCreate"):
            make_directories(target, _DIRECTORY_MODE)
        elif kind == "FileOrCreate":
            target.touch(mode=_FILE_MODE)
    _check_type(target, kind, path)


def open_inside(prefix: str, path: str, kind: str) -> int:
    """Like ``ensure``, but confine ``path`` to ``prefix`` and return an O_PATH descriptor. Raises VolumeFailed.

    Both paths must be normalised.
    """
    try:
        directory = ConfinedDirectory(prefix)
    except OSError as error:
        raise VolumeFailed(f"hostPath {path}: {prefix} is not a directory on this node") from error
    try:
        with directory:
            descriptor = _open_path(directory, str(PurePosixPath(path).relative_to(prefix)), kind)
    except OSError as error:
        if leads_outside(error):
            raise VolumeFailed(f"hostPath {path} resolves outside the allowed directory {prefix}") from error
        raise VolumeFailed(f"hostPath type check failed: {path}: {error.strerror}") from error
    try:
        _check_type(Path(f"/proc/self/fd/{descriptor}"), kind, path)
    except VolumeFailed:
        os.close(descriptor)
        raise
    return descriptor


def _open_path(directory: ConfinedDirectory, path: str, kind: str) -> int:
    if kind in ("", "DirectoryOrCreate"):
        return directory.open_or_create(path, _DIRECTORY_MODE)
    if kind == "FileOrCreate":
        with contextlib.suppress(FileExistsError):
            directory.create_file(path, _FILE_MODE)
    return directory.open(path)


def _check_type(target: Path, kind: str, path: str) -> None:
    if kind not in _KINDS:
        raise VolumeFailed(f"hostPath type {kind!r} is unknown")
    if not target.exists():
        raise VolumeFailed(f"hostPath type check failed: {path} does not exist")
    if not getattr(target, _KINDS[kind])():
        raise VolumeFailed(f"hostPath type check failed: {path} is not a {kind}")
