"""Fills an empty volume with what an image has at the place of its mount, as Docker does. Blocking.

Another pod may be using the volume, and put symlinks into it at any time. So the files are copied beside it, where no
container reaches, and only then renamed into it: a rename follows no symlink.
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

_COPY = "incoming-image"  # folders.py removes what a crash left under such a name
_COPY_SECONDS = 600
_FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC


def is_empty(folder: str) -> bool:
    with os.scandir(folder) as entries:
        return next(entries, None) is None


def fill(volume: str, image_root: str, path: str) -> None:
    """Give an empty volume the files, owner and mode of the image's folder at ``path``, if it has one."""
    with contextlib.ExitStack() as stack:

        def held(descriptor: int) -> int:
            stack.callback(os.close, descriptor)
            return descriptor

        try:
            source = held(kernel.open_folder_in_root(held(os.open(image_root, _FOLDER)), path))
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
                return
            raise
        copy = Path(volume).with_name(_COPY)
        fcntl.flock(held(os.open(copy.parent, _FOLDER)), fcntl.LOCK_EX)  # pods that share it may start at once
        if not is_empty(volume):
            return
        _remove(copy)
        stack.callback(_remove, copy)
        _copy(source, copy)
        target = held(os.open(volume, _FOLDER))
        kernel.sync(target)  # a volume that is not empty is never filled again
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
        raise VolumeFailed(f"the image's files were not copied into the volume within {_COPY_SECONDS} s") from error
    if done.returncode:
        problem = done.stderr.decode(errors="replace").partition("\n")[0]
        raise VolumeFailed(f"the image's files cannot be copied into the volume: {problem}")


def _remove(folder: Path) -> None:
    if folder.exists():
        remove_tree(folder)
