"""Lists, measures, creates and removes directory trees of any depth, whatever is done to them meanwhile. Blocking.

The standard library's equivalents recurse, and so fail on about 1,000 nested directories. A lint rule bans them.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
import stat
import tempfile
from collections.abc import Iterator
from pathlib import Path

from orchestr8.util.confinement import ConfinedDirectory, WalkEntry

BLOCK_BYTES = 512  # the unit of st_blocks, stat(2)
_FILES_MAX = 200_000  # cut the walk short rather than block a thread for minutes
_REMOVAL_PASSES = 3  # a listing may miss entries while others are being removed


def list_tree(directory: Path, *, skip_unreadable: bool = False) -> list[Path]:
    """Return the paths below a directory, each directory after its contents. A missing directory has none.

    Use ``ConfinedDirectory`` instead if others can change the tree, because a path can then lead anywhere.
    """
    with contextlib.suppress(FileNotFoundError, NotADirectoryError), ConfinedDirectory(directory) as tree:
        entries = tree.walk(one_file_system=False, skip_unreadable=skip_unreadable)
        return [directory / entry.relative_path for entry in entries]
    return []


def disk_bytes(directory: str | Path, files_max: int | None = _FILES_MAX, *, shares_links: bool = False) -> int:
    """Return the disk usage of a directory tree, excluding other file systems mounted in it.

    With ``shares_links``, each hard link counts for its part of the file, so that several trees add up.
    """
    blocks = 0
    with contextlib.suppress(OSError), ConfinedDirectory(directory) as tree:
        device = os.fstat(tree.descriptor).st_dev
        for entry in itertools.islice(tree.walk(skip_unreadable=True), files_max):
            with contextlib.suppress(OSError):  # removed during the walk
                status = entry.status()
                # Each btrfs subvolume has its own device number. A mounted file differs from its directory too.
                is_inside = status.st_dev == device or status.st_dev == os.fstat(entry.parent).st_dev
                links = max(status.st_nlink, 1) if shares_links and not entry.is_directory else 1
                blocks += status.st_blocks // links if is_inside else 0
    return blocks * BLOCK_BYTES


def is_empty_directory(directory: str | Path) -> bool:
    with os.scandir(directory) as entries:
        return next(entries, None) is None


def make_directories(directory: Path, mode: int = 0o777) -> None:
    """Create a directory and its missing parents. Unlike ``Path.mkdir``, this does not recurse. Raises OSError."""
    missing = itertools.takewhile(lambda each: not each.is_dir(), itertools.chain([directory], directory.parents))
    for each in reversed(list(missing)):
        each.mkdir(mode, exist_ok=True)


def remove_tree(path: str | Path, *, ignore_errors: bool = False) -> None:
    """Remove a file or a directory tree if it exists, without crossing into another file system.

    A symlink is removed, not followed. If something cannot be removed, the rest still is, and OSError is raised.
    """
    path = Path(path)
    try:
        with contextlib.suppress(FileNotFoundError), ConfinedDirectory(path.parent) as parent:
            _remove_child(parent, path.name)
    except OSError as error:
        if not ignore_errors:
            raise OSError(error.errno, f"cannot remove all files ({error.strerror})", str(path)) from error


@contextlib.contextmanager
def temporary_directory(prefix: str | None = None, parent: str | Path | None = None) -> Iterator[Path]:
    """Yield a new directory that only this user can enter, and remove it after the block. Raises OSError."""
    directory = Path(tempfile.mkdtemp(prefix=prefix, dir=parent))
    try:
        yield directory
    finally:
        remove_tree(directory)


def _remove_child(parent: ConfinedDirectory, name: str) -> None:
    first_error = None
    for _ in range(_REMOVAL_PASSES):
        try:
            tree = parent.subdirectory(name)
        except NotADirectoryError:
            os.unlink(name, dir_fd=parent.descriptor)
            return
        with tree:
            first_error = _remove_contents(tree)
        try:
            os.rmdir(name, dir_fd=parent.descriptor)
        except OSError as error:
            if error.errno != errno.ENOTEMPTY:
                raise
            first_error = first_error or error
        else:
            return
    assert first_error is not None
    raise first_error


def _remove_contents(tree: ConfinedDirectory) -> OSError | None:
    """Remove as much as possible, and return the first error."""
    first_error = None
    for entry in tree.walk(skip_unreadable=True):
        try:
            _remove_entry(entry)
        except FileNotFoundError:
            continue
        except OSError as error:
            first_error = first_error or error
    return first_error


def _remove_entry(entry: WalkEntry) -> None:
    remove = os.rmdir if entry.is_directory else os.unlink
    try:
        remove(entry.name, dir_fd=entry.parent)
    except PermissionError:  # only root can empty a read-only directory
        os.fchmod(entry.parent, stat.S_IMODE(os.fstat(entry.parent).st_mode) | stat.S_IRWXU)
        remove(entry.name, dir_fd=entry.parent)
