"""Manages the directories of PersistentVolumes on this node's disk. Blocking.

    VOLUMES/NAME/data         symlink to the files of the newest generation
    VOLUMES/NAME/next-data    the next target of that symlink, while a generation returns from the trash
    VOLUMES/NAME/files-N      a generation of the class local: the volume's files
    VOLUMES/NAME/disk-N       a generation of the class disk (disks/disk.py), staged as incoming-disk-N
    VOLUMES/NAME/incoming-N   staging for a restore or move; renamed to files-N, then the symlink is switched

A volume of the class host-directory has no generation (host_directories.py), until it moves to another class.
Deleted and replaced files go to the trash (trash.py). Names are validated before they are used in paths.
Incomplete staging directories are removed at startup.
"""

from __future__ import annotations

import contextlib
import threading
import weakref
from pathlib import Path

from orchestr8.api.storage.layout import BTRFS, VolumeLayout
from orchestr8.api.storage.trash_entry import REPLACED, TrashOrigin
from orchestr8.api.validation import syntax
from orchestr8.util.atomic_files import replace_symlink, sync_directory, sync_file_system
from orchestr8.worker.agent.host.volumes.base import PLAIN_DIRECTORY, VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import rebase
from orchestr8.worker.agent.host.volumes.disks.disk import (
    DISK_PREFIX,
    VolumeDisk,
    check_is_complete,
    files_in,
    is_disk,
    is_replica,
    remove_generation,
)
from orchestr8.worker.agent.host.volumes.disks.snapshots import load_shared_markers, remove_leftovers
from orchestr8.worker.agent.host.volumes.host_directories import HostDirectories
from orchestr8.worker.agent.host.volumes.trash import TrashDirectory

_DATA, _NEXT_DATA = "data", "next-data"
_FILES, _INCOMING = "files-", "incoming-"
_PUBLISHED = (_FILES, DISK_PREFIX)


class VolumeDirectories:
    def __init__(self, root: Path, volume_group: str = "") -> None:
        self.root = root
        self._volume_group = volume_group
        self.trash = TrashDirectory(root / ".trash")
        self.hosted = HostDirectories(root, self.trash)
        self._locks: weakref.WeakValueDictionary[str, threading.RLock] = weakref.WeakValueDictionary()
        self._locks_lock = threading.Lock()

    def prepare(self) -> None:
        """Create the parent directory of all volumes. Only root may enter it; pods reach volumes through mounts."""
        self.root.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.root.chmod(0o700)
        self.trash.prepare()
        for name in self.names():
            self._recover(self.root / name)

    def discard_unfinished(self, name: str) -> None:
        """Clean up one volume after a crash. On an export, other nodes may be working on the other volumes."""
        if self._directory(name).is_dir():
            self._recover(self._directory(name))

    def names(self) -> frozenset[str]:
        return frozenset(entry.name for entry in self.root.iterdir() if not syntax.subdomain(entry.name))

    def lock(self, name: str) -> threading.RLock:
        """Return the lock that serializes changes to one volume, so that a slow disk does not delay the others."""
        with self._locks_lock:
            return self._locks.setdefault(name, threading.RLock())

    def lock_of(self, generation: Path) -> threading.RLock:
        """Return the lock that keeps a current or trashed generation where it is."""
        return self.lock(generation.parent.name) if generation.parent.parent == self.root else self.trash.lock

    def exists(self, name: str) -> bool:
        return (self._directory(name) / _DATA).is_symlink()

    def is_hosted(self, name: str, layout: VolumeLayout = PLAIN_DIRECTORY) -> bool:
        """Return whether the volume's files are, or will be, in a user's directory. A generation is always newer."""
        return not self.exists(name) and (layout.host_directory is not None or self.hosted.has(name))

    def ensure(self, name: str, make: bool, layout: VolumeLayout = PLAIN_DIRECTORY) -> str:
        with self.lock(name):  # two pods may request a new volume concurrently, and it must be created only once
            if layout.host_directory is not None and self.is_hosted(name, layout):
                self.hosted.ensure(name, layout.host_directory, make)
                return layout.host_directory.path
            if not self.exists(name):
                if not make:
                    raise VolumeFailed(
                        f"the directory {self._directory(name)} of persistentvolume {name!r} is missing from this "
                        "node's disk; restore the data with `orchestr8 volume restore CLAIM -n NAMESPACE --from latest`"
                    )
                self.publish_new(name, self.new_files(name, layout))
            return self.files(name)

    def generation(self, name: str) -> Path:
        """Return the volume's current generation. Raises VolumeFailed if the volume has no directory."""
        directory = self._directory(name)
        try:
            target = (directory / _DATA).readlink()
        except OSError as error:
            raise VolumeFailed(f"persistentvolume {name!r} has no directory on this node") from error
        generation = directory.joinpath(*target.parts[:1])
        is_valid = generation.name.startswith(_PUBLISHED) and files_in(generation) == directory / target
        if not is_valid or not generation.is_dir() or generation.is_symlink():
            raise VolumeFailed(f"{directory / _DATA} does not point to the volume's files")
        return generation

    def generations(self) -> list[Path]:
        """Return the current generation of every volume, followed by those in the trash."""
        found = []
        for name in self.names():
            with contextlib.suppress(VolumeFailed):
                found.append(self.generation(name))
        for entry in self.trash.entries():
            with contextlib.suppress(VolumeFailed):
                found.append(self.trash.generation(entry.id))
        return found

    def files(self, name: str) -> str:
        """Return the real path of the volume's files, mounting them if necessary. Raises VolumeFailed."""
        with self.lock(name):
            generation = self.generation(name)
            if is_disk(generation) and not (disk := VolumeDisk(generation)).is_mounted:
                disk.mount()
                load_shared_markers(disk)
                with contextlib.suppress(VolumeFailed):  # leftovers only waste space
                    remove_leftovers(disk)
            if not files_in(generation).is_dir():
                raise VolumeFailed(f"the file system of persistentvolume {name!r} has lost its files")
            return str(files_in(generation))

    def new_files(self, name: str, layout: VolumeLayout = PLAIN_DIRECTORY, *, is_blank: bool = False) -> Path:
        """Create and return an empty staging generation. ``files_in`` returns the directory to fill.

        A generation that ``is_blank`` has its space but no file system, because replication fills it.
        """
        staging = self.new_staging(name, layout)
        try:
            if is_blank:
                return VolumeDisk.allocate(staging, layout, self._volume_group).generation
            if layout.fs_type:
                VolumeDisk.create(staging, layout, self._volume_group)
            files_in(staging).chmod(0o777)
        except (OSError, VolumeFailed):
            self.discard(staging)
            raise
        return staging

    def new_staging(self, name: str, layout: VolumeLayout) -> Path:
        """Create and return only the directory of a staging generation."""
        directory = self._directory(name)
        with self.lock(name):
            prefix = f"{_INCOMING}{DISK_PREFIX}" if layout.fs_type else _INCOMING
            staging = directory / f"{prefix}{self._next_generation(directory)}"
            staging.mkdir()
        return staging

    def is_thin(self, layout: VolumeLayout) -> bool:
        """Return whether a new volume with this layout will be thin."""
        return layout.fs_type == BTRFS and not self._volume_group

    def publish(self, name: str, staging: Path, replaced: TrashOrigin) -> None:
        """Durably replace the volume's files with ``staging``, then move the previous files to the trash."""
        sync_file_system(staging if is_replica(staging) else files_in(staging))
        with self.lock(name):
            generation = self._directory(name) / _published_name(staging, _generation(staging.name))
            staging.rename(generation)
            self._switch_to(generation, replaced)

    def publish_new(self, name: str, staging: Path) -> None:
        """Publish the first data of a volume. Raises VolumeFailed if it has data already."""
        with self.lock(name):
            if self.exists(name):
                raise VolumeFailed(f"persistentvolume {name!r} was created while its data was being copied")
            self.publish(name, staging, TrashOrigin(volume=name, reason=REPLACED))

    def undelete(self, name: str, entry_id: str, replaced: TrashOrigin) -> None:
        directory = self._directory(name)
        with self.lock(name):
            check_is_complete(self.trash.generation(entry_id))
            with contextlib.suppress(VolumeFailed):  # whatever the volume's state, the generations can be exchanged
                if rebase.switch_to(self.generation(name), name, entry_id):
                    with contextlib.suppress(OSError, VolumeFailed):  # otherwise the entry expires
                        self.trash.purge(entry_id)
                    return
            generation = directory / _published_name(self.trash.generation(entry_id), self._next_generation(directory))
            # Once the entry has left the trash, the masters take the restore as done, so _recover must finish it.
            replace_symlink(directory / _NEXT_DATA, files_in(generation).relative_to(directory))
            try:
                sync_directory(directory)
                self.trash.take(entry_id, generation)
                self._switch_to(generation, replaced)
            finally:
                (directory / _NEXT_DATA).unlink(missing_ok=True)

    def discard(self, staging: Path) -> None:
        with contextlib.suppress(OSError, VolumeFailed):
            remove_generation(staging)
            staging.parent.rmdir()  # succeeds only if the volume has nothing else

    def remove(self, origin: TrashOrigin) -> None:
        """Move a volume to the trash, starting with its symlink so that a partly removed volume never looks intact."""
        directory = self._directory(origin.volume)
        with self.lock(origin.volume):
            if not directory.is_dir():
                return
            self.hosted.forget(origin.volume)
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

    def _switch_to(self, generation: Path, replaced: TrashOrigin) -> None:
        directory = generation.parent
        replace_symlink(directory / _DATA, files_in(generation).relative_to(directory), f"{_DATA}.new")
        sync_directory(directory)
        sync_directory(self.root)
        with contextlib.suppress(OSError, VolumeFailed):  # the new files are in place; the next start tries again
            self.hosted.forget(directory.name)
            self._trash_superseded(directory, replaced)

    def _trash_superseded(self, directory: Path, origin: TrashOrigin) -> None:
        link = directory / _DATA
        current = link.readlink().parts[0] if link.is_symlink() else ""
        for entry in sorted(directory.iterdir()):
            if entry.name.startswith(_PUBLISHED) and entry.name != current:
                self.trash.add(entry, origin)

    def _recover(self, directory: Path) -> None:
        """Clean up after a crash. Without a symlink, no files count as superseded."""
        if (link := directory / _NEXT_DATA).is_symlink():
            if (directory / link.readlink().parts[0]).is_dir():
                link.replace(directory / _DATA)
                sync_directory(directory)
            else:
                link.unlink()
        for entry in directory.iterdir():
            if entry.name.startswith(_INCOMING):
                with contextlib.suppress(OSError, VolumeFailed):
                    remove_generation(entry)
            elif is_disk(entry) and not is_replica(entry):  # a copy may be frozen, and cleans up at its next mount
                with contextlib.suppress(OSError, VolumeFailed):
                    remove_leftovers(VolumeDisk(entry))  # finds none unless it is still mounted
        with contextlib.suppress(OSError, VolumeFailed):
            if (directory / _DATA).is_symlink():
                self._trash_superseded(directory, TrashOrigin(volume=directory.name, reason=REPLACED))
            else:
                directory.rmdir()


def _published_name(source: Path, number: int) -> str:
    return f"{DISK_PREFIX if is_disk(source) else _FILES}{number}"


def _generation(name: str) -> int:
    digits = name.rpartition("-")[2]
    return int(digits) if digits.isdecimal() else 0
