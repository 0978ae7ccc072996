"""Replaces files and symlinks atomically, and flushes directories to disk. Blocking; every function raises OSError.

Readers see the old or the new content, never a part of it.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from orchestr8.util.descriptors import closing_fd


@contextlib.contextmanager
def replacing(path: Path, mode: int, *, is_durable: bool = True) -> Iterator[BinaryIO]:
    """Yield a hidden file that replaces ``path`` if the block succeeds. It has ``mode`` regardless of the umask.

    If ``is_durable``, the new content survives a power loss once the block has ended.
    """
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    try:
        # Root may be writing to another user's directory. With O_EXCL, it never follows a symlink there.
        with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            os.fchmod(file.fileno(), mode)
            yield file
            file.flush()
            if is_durable:
                os.fsync(file.fileno())
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    if is_durable:
        sync_entry(path)


def replace_file(path: Path, data: bytes, mode: int = 0o644, *, is_durable: bool = True) -> None:
    with replacing(path, mode, is_durable=is_durable) as file:
        file.write(data)


def replace_symlink(link: Path, target: str | Path, temporary_name: str = "..link.new") -> None:
    """Create or retarget a symlink. No key of a ConfigMap or Secret can have the default ``temporary_name``."""
    temporary = link.with_name(temporary_name)
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(target)
    temporary.replace(link)


def sync_entry(path: Path) -> None:
    """Make a file's new name survive a power loss, if the user may read its directory and not only write to it."""
    with contextlib.suppress(PermissionError):
        sync_directory(path.parent)


def sync_directory(directory: Path) -> None:
    """Make a directory's new, renamed and removed entries survive a power loss."""
    with closing_fd(os.open(directory, os.O_RDONLY | os.O_DIRECTORY)) as descriptor:
        os.fsync(descriptor)


def sync_file_system(directory: Path) -> None:
    """Flush the whole file system that contains a directory, which is faster than thousands of fsyncs."""
    from orchestr8.util.syscalls import checked, libc  # most commands never need ctypes

    with closing_fd(os.open(directory, os.O_RDONLY | os.O_DIRECTORY)) as descriptor:
        checked(libc.syncfs(descriptor), str(directory))
