"""Manages the directories of PersistentVolumes on this node's disk. Blocking.

    VOLUMES/NAME/data         symlink to the newest files-N
    VOLUMES/NAME/files-N      the volume's files
    VOLUMES/NAME/incoming-N   staging for a restore or move; renamed to files-N, then the symlink is switched

Deleted and replaced files go to the trash (trash.py). Names are validated before they are used in paths.
Incomplete staging directories are removed at startup.
"""

from __future__ import annotations

import contextlib
import os
import threading
from pathlib import Path

from orchestr8.api.storage.trash_entry import REPLACED, TrashOrigin
from orchestr8.api.validation import syntax
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.trash import TrashDirectory, sync_directory
from orchestr8.worker.disk import remove_tree

_DATA = "data"
_FILES, _INCOMING = "files-", "incoming-"


class VolumeDirectories:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.trash = TrashDirectory(root / ".trash")
        self._lock = threading.RLock()

    def prepare(self) -> None:
        """Create the parent directory of all volumes. Only root may enter it; pods reach volumes through mounts."""
        self.root.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.root.chmod(0o700)
        self.trash.prepare()
        for name in self.names():
            self._recover(self.root / name)

    def names(self) -> frozenset[str]:
        return frozenset(entry.name for entry in self.root.iterdir() if not syntax.subdomain(entry.name))

    def ensure(self, name: str, make: bool) -> str:
        directory = self._directory(name)
        with self._lock:  # two pods may request a new volume concurrently, and it must be created only once
            if not (directory / _DATA).is_symlink():
                if not make:
                    raise VolumeFailed(
                        f"the directory {directory} of persistentvolume {name!r} is missing from this node's disk; "
                        "restore the data with `orchestr8 volume restore`"
                    )
                self.publish(name, self.new_files(name), TrashOrigin(volume=name, reason=REPLACED))
            return self.files(name)

    def files(self, name: str) -> str:
        """Return the real path of the volume's files. Raises VolumeFailed if the volume has no directory."""
        directory = self._directory(name)
        try:
            files = directory / (directory / _DATA).readlink()
        except OSError as error:
            raise VolumeFailed(f"persistentvolume {name!r} has no directory on this node") from error
        if files.parent != directory or not files.name.startswith(_FILES) or not files.is_dir() or files.is_symlink():
            raise VolumeFailed(f"{directory / _DATA} does not point to the volume's files")
        return str(files)

    def new_files(self, name: str) -> Path:
        """Create and return an empty staging directory next to the current files."""
        directory = self._directory(name)
        with self._lock:
            staging = directory / f"{_INCOMING}{self._next_generation(directory)}"
            staging.mkdir()
        staging.chmod(0o777)
        return staging

    def publish(self, name: str, staging: Path, replaced: TrashOrigin) -> None:
        """Durably replace the volume's files with ``staging``, then move the previous files to the trash."""
        descriptor = os.open(staging, os.O_RDONLY | os.O_DIRECTORY)
        try:
            kernel.sync(descriptor)
        finally:
            os.close(descriptor)
        with self._lock:
            files = self._directory(name) / f"{_FILES}{_generation(staging.name)}"
            staging.rename(files)
            self._switch_to(files, replaced)

    def undelete(self, name: str, entry_id: str, replaced: TrashOrigin) -> None:
        directory = self._directory(name)
        with self._lock:
            self.trash.generation(entry_id)
            files = directory / f"{_FILES}{self._next_generation(directory)}"
            self.trash.take(entry_id, files)
            self._switch_to(files, replaced)

    def discard(self, staging: Path) -> None:
        with contextlib.suppress(OSError):
            remove_tree(staging)
            staging.parent.rmdir()  # succeeds only if the volume has nothing else

    def remove(self, origin: TrashOrigin) -> None:
        """Move a volume to the trash, starting with its symlink so that a partly removed volume never looks intact."""
        directory = self._directory(origin.volume)
        with self._lock:
            if not directory.is_dir():
                return
            (directory / _DATA).unlink(missing_ok=True)
            sync_directory(directory)
            self._trash_superseded(directory, origin)
            (directory / f"{_DATA}.new").unlink(missing_ok=True)
            with contextlib.suppress(OSError):
                directory.rmdir()  # fails while a restore is staging new files
            sync_directory(self.root)

    def _directory(self, name: str) -> Path:
        if not name or syntax.subdomain(name):
            raise VolumeFailed(f"{name!r} is not a valid volume name")
        return self.root / name

    def _next_generation(self, directory: Path) -> int:
        directory.mkdir(exist_ok=True, mode=0o700)
        return max((_generation(entry.name) for entry in directory.iterdir()), default=0) + 1

    def _switch_to(self, files: Path, replaced: TrashOrigin) -> None:
        directory = files.parent
        link = directory / f"{_DATA}.new"
        link.unlink(missing_ok=True)
        link.symlink_to(files.name)
        link.replace(directory / _DATA)
        sync_directory(directory)
        sync_directory(self.root)
        with contextlib.suppress(OSError):  # the new files are in place; the next start tries again
            self._trash_superseded(directory, replaced)

    def _trash_superseded(self, directory: Path, origin: TrashOrigin) -> None:
        link = directory / _DATA
        current = link.readlink().name if link.is_symlink() else ""
        for entry in sorted(directory.iterdir()):
            if entry.name.startswith(_FILES) and entry.name != current:
                self.trash.add(entry, origin)

    def _recover(self, directory: Path) -> None:
        """Clean up after a crash. Without a symlink, no files count as superseded."""
        for entry in directory.iterdir():
            if entry.name.startswith(_INCOMING):
                with contextlib.suppress(OSError):
                    remove_tree(entry)
        with contextlib.suppress(OSError):
            if (directory / _DATA).is_symlink():
                self._trash_superseded(directory, TrashOrigin(volume=directory.name, reason=REPLACED))
            else:
                directory.rmdir()


def _generation(name: str) -> int:
    digits = name.removeprefix(_FILES).removeprefix(_INCOMING)
    return int(digits) if digits.isdecimal() else 0
