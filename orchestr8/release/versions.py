"""Manages the versions installed on a host, and switches between them. Blocking; changes require root.

    /usr/local/lib/orchestr8/VERSION/    a tree, which is created and removed atomically
    /usr/local/lib/orchestr8/current     a symlink to the active version; ``previous`` points to the one before
    /usr/local/bin/orchestr8             a symlink to the command in ``current``

A running program keeps using the tree that it was started from, even after a switch.
"""

from __future__ import annotations

import errno
import os
import re
import shutil
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from orchestr8.errors import Conflict, NotFound, StorageFull
from orchestr8.release import file as release_file
from orchestr8.release import tree
from orchestr8.release.manifest import VERSION_PATTERN, check_architecture, own_architecture, version_order
from orchestr8.util.atomic_files import replace_symlink, sync_directory, sync_file_system
from orchestr8.util.descriptors import closing_fd, try_lock
from orchestr8.util.trees import remove_tree

DIRECTORY = Path("/usr/local/lib/orchestr8")
COMMAND = Path("/usr/local/bin/orchestr8")
SUDO_COMMAND = Path("/usr/bin/orchestr8")  # a link to COMMAND, where sudo does not search /usr/local
ROOT_CACHE = Path("/var/cache/orchestr8")  # where stub.sh unpacks a file that root runs without installing it

_CURRENT, _PREVIOUS = "current", "previous"
_UNFINISHED = ".unfinished"  # a tree that is being created or removed
_MB = 1_000_000


@dataclass(frozen=True, slots=True)
class Versions:
    """The installed versions of one host.

    Every method may raise OSError. A change raises Conflict while another change is in progress.
    """

    directory: Path = DIRECTORY
    command: Path = COMMAND

    def current(self) -> str | None:
        return self._link_target(_CURRENT)

    def previous(self) -> str | None:
        return self._link_target(_PREVIOUS)

    def placed(self) -> list[str]:
        """Return the installed versions, oldest first."""
        names = [path.name for path in self.directory.iterdir()] if self.directory.is_dir() else []
        return sorted((name for name in sorted(names) if re.match(VERSION_PATTERN, name)), key=version_order)

    def file_of(self, version: str) -> Path:
        """Return the release file of an installed version. Raises NotFound."""
        if version not in self.placed():
            raise NotFound(f"version {version!r} is not in {self.directory}: install its file first")
        return self.directory / version / tree.FILE

    def place(self, release: release_file.Release, unpacked: Path | None = None) -> Path:
        """Unpack the release unless it is already installed, and return its tree. This does not switch versions.

        For ``unpacked``, see ``Release.unpack``. Raises BadRelease or StorageFull, or Conflict if a different build of
        the same version is active.
        """
        check_architecture(release.manifest, own_architecture())
        version = release.manifest.version
        target = self.directory / version
        with self._changing():
            kept = target / tree.FILE
            if kept.is_file() and kept.read_bytes() == release.content:
                return target
            if version == self.current():
                raise Conflict(
                    f"another build of {version} is in use in {target}: use a binary with a different version"
                )
            new = self.directory / _UNFINISHED
            if target.exists():
                self._remove(version)
            try:
                self._unpack(release, new, unpacked)
                new.rename(target)
            finally:
                remove_tree(new, ignore_errors=True)
            sync_directory(self.directory)
        return target

    def switch(self, version: str) -> None:
        """Make an installed version current, and the current version previous. This is idempotent.

        Raises NotFound.
        """
        with self._changing():
            self.file_of(version)
            if (current := self.current()) not in (None, version):
                _link(self.directory / _PREVIOUS, str(current))
            _link(self.directory / _CURRENT, version)
            create_readable_directory(self.command.parent)
            _link(self.command, str(self.directory / _CURRENT / tree.COMMAND))

    def prune(self, keep: Collection[str] = ()) -> list[str]:
        """Remove and return all versions except the current, the previous, the running one and ``keep``."""
        running = tree.running_tree()
        with self._changing():
            kept = {self.current(), self.previous(), running.name if running else None, *keep}
            removed = [version for version in self.placed() if version not in kept]
            for version in removed:
                self._remove(version)
        return removed

    def _link_target(self, name: str) -> str | None:
        link = self.directory / name
        return link.readlink().name if link.is_symlink() and link.is_dir() else None

    def _unpack(self, release: release_file.Release, new: Path, unpacked: Path | None) -> None:
        needed_bytes = release.manifest.tree_bytes + len(release.content)
        full = StorageFull(
            f"{release.manifest.version} needs {needed_bytes // _MB + 1} MB in {self.directory}, but that disk has "
            "less available: free some space"
        )
        if shutil.disk_usage(self.directory).free < needed_bytes:
            raise full
        try:
            create_readable_directory(new)
            release.unpack(new, unpacked)
            sync_file_system(new)
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise full from error
            raise

    def _remove(self, version: str) -> None:
        remove_tree((self.directory / version).rename(self.directory / _UNFINISHED))

    @contextmanager
    def _changing(self) -> Iterator[None]:
        create_readable_directory(self.directory)
        # Lock a private file, because any user who can read the directory could lock the directory itself.
        with closing_fd(os.open(self.directory / ".lock", os.O_RDWR | os.O_CREAT, 0o600)) as lock:
            if not try_lock(lock):
                raise Conflict(f"another install or upgrade is changing {self.directory}: wait for it to finish")
            remove_tree(self.directory / _UNFINISHED, ignore_errors=True)
            yield


def create_readable_directory(directory: Path) -> None:
    """Create a directory and any missing parents, world-readable regardless of the umask."""
    if not directory.is_dir():
        create_readable_directory(directory.parent)
        directory.mkdir(exist_ok=True)
        directory.chmod(0o755)


def _link(link: Path, target: str) -> None:
    replace_symlink(link, target)
    sync_directory(link.parent)
