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
from pathlib import Path

from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.programs import ProgramFailed, run_program
from orchestr8.util.trees import disk_bytes, is_empty_directory, remove_tree
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed

_COPY = "incoming-image"  # after a crash, startup removes everything named "incoming-*"
_COPY_SECONDS = 600
_TEXT_BYTES = 1024 * 1024
_MISSING = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC


def read_text(image_root: str, path: str) -> str:
    """Return the first MiB of an image's file, or "" if it is missing or is not a regular file."""
    with contextlib.ExitStack() as stack:
        image = stack.enter_context(ConfinedDirectory(image_root))
        try:
            stack.callback(os.close, found := image.open(path, as_root=True))
        except OSError as error:
            if error.errno in _MISSING:
                return ""
            raise
        if not stat.S_ISREG(os.fstat(found).st_mode):
            return ""
        with Path(f"/proc/self/fd/{found}").open("rb") as file:
            return file.read(_TEXT_BYTES).decode(errors="replace")


def size_bytes(image_root: str, path: str) -> int:
    """Return the disk usage of an image's directory. Raises OSError."""
    with ConfinedDirectory(image_root) as image:
        directory = image.open(path, as_root=True)
    with closing_fd(directory):
        return disk_bytes(f"/proc/self/fd/{directory}/.")


def fill(volume: str, image_root: str, path: str) -> None:
    """Copy the files, owner and mode of the image directory at ``path``, if it exists, into an empty volume."""
    with contextlib.ExitStack() as stack:

        def close_later(descriptor: int) -> int:
            stack.callback(os.close, descriptor)
            return descriptor

        try:
            source = close_later(stack.enter_context(ConfinedDirectory(image_root)).open(path, as_root=True))
        except OSError as error:
            if error.errno in _MISSING:
                return
            raise
        if not stat.S_ISDIR(os.fstat(source).st_mode):
            return
        copy = Path(volume).with_name(_COPY)
        # pods that share it may start concurrently
        fcntl.flock(close_later(os.open(copy.parent, _DIRECTORY)), fcntl.LOCK_EX)
        if not is_empty_directory(volume):
            return
        remove_tree(copy)
        stack.callback(remove_tree, copy)
        _copy(source, copy)
        target = close_later(os.open(volume, _DIRECTORY))
        kernel.sync(target)  # sync first: a non-empty volume is never populated again
        if is_empty_directory(volume):
            original = os.fstat(source)
            os.fchown(target, original.st_uid, original.st_gid)
            os.fchmod(target, stat.S_IMODE(original.st_mode))
            for entry in list(copy.iterdir()):
                os.rename(entry, entry.name, dst_dir_fd=target)
            os.fsync(target)  # the caller may delete the source


def fill_sub_path(volume: str, sub_path: str, image_root: str, path: str) -> None:
    """Create a volume's missing directory as a copy of the image directory at ``path``, if that exists."""
    with contextlib.ExitStack() as stack:
        files, image = (stack.enter_context(ConfinedDirectory(each)) for each in (volume, image_root))
        try:
            os.close(files.open(sub_path))
        except FileNotFoundError:
            pass
        except OSError:  # mounting it reports the reason
            return
        else:
            return
        try:
            source = stack.enter_context(closing_fd(image.open(path, as_root=True)))
        except OSError as error:
            if error.errno in _MISSING:
                return
            raise
        if not stat.S_ISDIR(os.fstat(source).st_mode):
            return
        copy, (parent, name) = Path(volume).with_name(_COPY), os.path.split(os.path.normpath(sub_path))
        fcntl.flock(lock := stack.enter_context(closing_fd(os.open(copy.parent, _DIRECTORY))), fcntl.LOCK_EX)
        remove_tree(copy)
        stack.callback(remove_tree, copy)
        _copy(source, copy)
        kernel.sync(lock)
        target = stack.enter_context(closing_fd(files.open_or_create(parent or ".", 0o755)))
        os.rename(copy, name, dst_dir_fd=target)


def _copy(source: int, target: Path) -> None:
    """Copy from an image. No container can change either directory, so cp needs no confined view."""
    try:
        run_program(["cp", "-a", f"/proc/self/fd/{source}/.", target], seconds=_COPY_SECONDS, pass_fds=[source]).check()
    except ProgramFailed as error:
        raise VolumeFailed(f"cannot copy the image's files into the volume: {error}") from error
