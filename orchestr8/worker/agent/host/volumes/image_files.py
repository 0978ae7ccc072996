"""Reads an image's files, and populates an empty volume with those at the mount path, as Docker does. Blocking.

Another pod may be using the volume and can add symlinks to it at any time. The files are therefore copied next to the
volume, where no container can reach them, and then renamed into it, because a rename does not follow symlinks.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import subprocess
from pathlib import Path

from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.disk import remove_tree

_COPY = "incoming-image"  # after a crash, startup removes everything named "incoming-*"
_COPY_SECONDS = 600
_TEXT_BYTES = 1024 * 1024
_MISSING = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC


def is_empty(directory: str) -> bool:
    with os.scandir(directory) as entries:
        return next(entries, None) is None


def read_text(image_root: str, path: str) -> str:
    """Return the first MiB of an image's file, or "" if it is missing or is not a regular file."""
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, root := os.open(image_root, _DIRECTORY))
        try:
            stack.callback(os.close, found := kernel.open_in_root(root, path))
        except OSError as error:
            if error.errno in _MISSING:
                return ""
            raise
        if not stat.S_ISREG(os.fstat(found).st_mode):
            return ""
        with Path(f"/proc/self/fd/{found}").open("rb") as file:
            return file.read(_TEXT_BYTES).decode(errors="replace")


def fill(volume: str, image_root: str, path: str) -> None:
    """Copy the files, owner and mode of the image directory at ``path``, if it exists, into an empty volume."""
    with contextlib.ExitStack() as stack:

        def close_later(descriptor: int) -> int:
            stack.callback(os.close, descriptor)
            return descriptor

        try:
            source = close_later(kernel.open_directory_in_root(close_later(os.open(image_root, _DIRECTORY)), path))
        except OSError as error:
            if error.errno in _MISSING:
                return
            raise
        copy = Path(volume).with_name(_COPY)
        # pods that share it may start concurrently
        fcntl.flock(close_later(os.open(copy.parent, _DIRECTORY)), fcntl.LOCK_EX)
        if not is_empty(volume):
            return
        _remove(copy)
        stack.callback(_remove, copy)
        _copy(source, copy)
        target = close_later(os.open(volume, _DIRECTORY))
        kernel.sync(target)  # sync first: a non-empty volume is never populated again
        if is_empty(volume):
            original = os.fstat(source)
            os.fchown(target, original.st_uid, original.st_gid)
            os.fchmod(target, stat.S_IMODE(original.st_mode))
            for entry in list(copy.iterdir()):
                os.rename(entry, entry.name, dst_dir_fd=target)


def _copy(source: int, target: Path) -> None:
    command = ["cp", "-a", f"/proc/self/fd/{source}/.", str(target)]
    try:
        done = subprocess.run(command, capture_output=True, check=False, timeout=_COPY_SECONDS, pass_fds=[source])
    except subprocess.TimeoutExpired as error:
        raise VolumeFailed(f"timed out after {_COPY_SECONDS} s copying the image's files into the volume") from error
    if done.returncode:
        problem = done.stderr.decode(errors="replace").partition("\n")[0]
        raise VolumeFailed(f"cannot copy the image's files into the volume: {problem}")


def _remove(directory: Path) -> None:
    if directory.exists():
        remove_tree(directory)
