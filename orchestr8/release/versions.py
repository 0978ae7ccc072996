"""Keep the versions that are installed on a host, and switch between them. Blocking; changes need root.

    /usr/local/lib/orchestr8/VERSION/    a tree, whole or not there
    /usr/local/lib/orchestr8/current     a link to the one in use; ``previous`` to the one before
    /usr/local/bin/orchestr8             a link to the command in ``current``

A running program stays with the tree that it was started from, whatever is switched meanwhile.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import re
import shutil
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from orchestr8.errors import Conflict, NotFound, StorageFull
from orchestr8.release import tree
from orchestr8.release.file import Release
from orchestr8.release.manifest import VERSION_PATTERN, check_architecture, own_architecture, version_order

FOLDER = Path("/usr/local/lib/orchestr8")
COMMAND = Path("/usr/local/bin/orchestr8")
ROOT_CACHE = Path("/var/cache/orchestr8")  # where stub.sh unpacks a file that root runs without installing it

_CURRENT, _PREVIOUS = "current", "previous"
_UNFINISHED = ".unfinished"  # a tree on its way in or out
_MB = 1_000_000


@dataclass(frozen=True, slots=True)
class Versions:
    """Stand for the trees of one host. Every method may raise OSError; changes raise Conflict during another one."""

    folder: Path = FOLDER
    command: Path = COMMAND

    def current(self) -> str | None:
        return self._linked(_CURRENT)

    def previous(self) -> str | None:
        return self._linked(_PREVIOUS)

    def placed(self) -> list[str]:
        """Return the versions that are there, the oldest first."""
        names = [path.name for path in self.folder.iterdir()] if self.folder.is_dir() else []
        return sorted((name for name in sorted(names) if re.match(VERSION_PATTERN, name)), key=version_order)

    def file_of(self, version: str) -> Path:
        """Return the release file of a version that is there. Raises NotFound."""
        if version not in self.placed():
            raise NotFound(f"version {version!r} is not in {self.folder}: install its file first")
        return self.folder / version / tree.FILE

    def place(self, release: Release, unpacked: Path | None = None) -> Path:
        """Unpack the release beside the others, unless it is there, and return its tree. Nothing is switched.

        ``unpacked``: see ``Release.unpack``. Raises BadRelease and StorageFull, and Conflict if another build of the
        same version is in use.
        """
        check_architecture(release.manifest, own_architecture())
        version = release.manifest.version
        target = self.folder / version
        with self._changing():
            kept = target / tree.FILE
            if kept.is_file() and kept.read_bytes() == release.content:
                return target
            if version == self.current():
                raise Conflict(f"another build of {version} is in use in {target}: take a file of another version")
            new = self.folder / _UNFINISHED
            if target.exists():
                self._remove(version)
            try:
                self._unpack(release, new, unpacked)
                new.rename(target)
            finally:
                shutil.rmtree(new, ignore_errors=True)
            sync(self.folder)
        return target

    def switch(self, version: str) -> None:
        """Make a placed version the current one, and the current one the previous; again, it changes nothing.

        Raises NotFound.
        """
        with self._changing():
            self.file_of(version)
            if (current := self.current()) not in (None, version):
                _link(self.folder / _PREVIOUS, str(current))
            _link(self.folder / _CURRENT, version)
            make_open_folder(self.command.parent)
            _link(self.command, str(self.folder / _CURRENT / tree.COMMAND))

    def switch_back(self) -> str:
        """Let the previous and the current version change places, and return the one now in use. Raises NotFound."""
        previous = self.previous()
        if previous is None:
            raise NotFound(f"{self.folder} holds no previous version: install the file of the one you want")
        self.switch(previous)
        return previous

    def prune(self, keep: Collection[str] = ()) -> list[str]:
        """Remove and return all versions but the current, the previous, this program's own and ``keep``."""
        running = tree.running_tree()
        with self._changing():
            kept = {self.current(), self.previous(), running.name if running else None, *keep}
            removed = [version for version in self.placed() if version not in kept]
            for version in removed:
                self._remove(version)
        return removed

    def _linked(self, name: str) -> str | None:
        link = self.folder / name
        return link.readlink().name if link.is_symlink() and link.is_dir() else None

    def _unpack(self, release: Release, new: Path, unpacked: Path | None) -> None:
        needed_bytes = release.manifest.tree_bytes + len(release.content)
        full = StorageFull(
            f"{release.manifest.version} needs {needed_bytes // _MB + 1} MB in {self.folder}, "
            "and that disk has less: make room there"
        )
        if shutil.disk_usage(self.folder).free < needed_bytes:
            raise full
        try:
            make_open_folder(new)
            release.unpack(new, unpacked)
            sync(new, whole_file_system=True)
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise full from error
            raise

    def _remove(self, version: str) -> None:
        shutil.rmtree((self.folder / version).rename(self.folder / _UNFINISHED))

    @contextmanager
    def _changing(self) -> Iterator[None]:
        make_open_folder(self.folder)
        # A lock on the folder itself could be held by every user who can read it.
        lock = os.open(self.folder / ".lock", os.O_RDWR | os.O_CREAT, 0o600)
        try:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                raise Conflict(f"another install or upgrade is changing {self.folder}: wait for its end") from error
            shutil.rmtree(self.folder / _UNFINISHED, ignore_errors=True)
            yield
        finally:
            os.close(lock)


def make_open_folder(folder: Path) -> None:
    """Make what is missing of a folder, readable by every user whatever the umask."""
    if not folder.is_dir():
        make_open_folder(folder.parent)
        folder.mkdir(exist_ok=True)
        folder.chmod(0o755)


def _link(link: Path, target: str) -> None:
    new = link.with_name(f".{link.name}.new")
    new.unlink(missing_ok=True)
    new.symlink_to(target)
    new.replace(link)
    sync(link.parent)


def sync(path: Path, *, whole_file_system: bool = False) -> None:
    """Write a file or a folder's names to disk, or everything: one syncfs is quicker than thousands of fsyncs."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        if not whole_file_system:
            os.fsync(descriptor)
        elif ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(path))
    finally:
        os.close(descriptor)
