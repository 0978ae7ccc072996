"""Keeps deleted and replaced generations of volumes on this node's disk.

    VOLUMES/.trash/ID/entry.json   a TrashEntry
    VOLUMES/.trash/ID/files-N      the generation, under the name that it had in its volume (or disk-N)
    VOLUMES/.trash/ID/age          the seconds for which a worker has kept the entry

The description is written first, so a crash never leaves data without one. An entry without a generation is empty.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import itertools
import os
import re
import secrets
import stat
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import trio

from orchestr8.api.storage.trash_entry import TrashEntry, TrashOrigin
from orchestr8.rpc.methods.volumes import SnapshotInfo
from orchestr8.util.atomic_files import replace_file, sync_directory
from orchestr8.util.clock import order_after
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.trees import BLOCK_BYTES, disk_bytes, remove_tree
from orchestr8.worker.agent.host.volumes.base import TrashContents, VolumeFailed, volume_failures
from orchestr8.worker.agent.host.volumes.disks import kept_seeds, thin
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk, is_disk, remove_generation, unmount_below
from orchestr8.worker.agent.host.volumes.drbd.copy import retire

T = TypeVar("T")
_DESCRIPTION, _PURGING, _AGE = "entry.json", "purging-", "age"
_ID = re.compile(r"trash-[0-9a-f]{8}")
_FILES_MAX = 1_000_000  # no pod is evicted while an entry is measured
_YEAR_9000 = 2.2e11  # a pod can set a modification time that no datetime can hold


class TrashDirectory:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.lock = threading.RLock()

    def prepare(self) -> None:
        """Finish purges that were interrupted, and remove empty entries."""
        for directory in self._directories():
            if _generation_in(directory) is None:
                with contextlib.suppress(OSError, VolumeFailed):
                    _remove_entry(directory)

    def add(self, generation: Path, origin: TrashOrigin) -> None:
        """Unmount a generation and move it into the trash, as a plain volume even if it was replicated."""
        retire(generation)
        if is_disk(generation):
            kept_seeds.forget(generation)
            with contextlib.suppress(OSError, VolumeFailed):  # the entry then only takes more space
                kept_seeds.expire(VolumeDisk(generation))
                thin.trim(VolumeDisk(generation))
        unmount_below(generation)
        now = dt.datetime.now(dt.UTC)
        order = order_after(now, (each.order for each in self.entries() if each.origin.claim == origin.claim))
        entry = TrashEntry(id=f"trash-{secrets.token_hex(4)}", origin=origin, trashed_at=now, ordered_at=order)
        directory = self.root / entry.id
        directory.mkdir(parents=True, mode=0o700)
        replace_file(directory / _DESCRIPTION, msgspec.json.encode(entry))
        for each in (self.root, self.root.parent):
            sync_directory(each)
        generation.rename(directory / generation.name)
        sync_directory(directory)

    def entries(self) -> list[TrashEntry]:
        """Return the entries, oldest first."""
        entries = []
        for directory in self._directories():
            with contextlib.suppress(OSError, msgspec.DecodeError):
                if _generation_in(directory) is not None:
                    entries.append(msgspec.json.decode((directory / _DESCRIPTION).read_bytes(), type=TrashEntry))
        return sorted(entries, key=lambda entry: entry.order)

    def has(self, entry_id: str) -> bool:
        return _generation_in(self.root / entry_id) is not None

    def generation(self, entry_id: str) -> Path:
        """Return an entry's data. Raises VolumeFailed if there is no such entry."""
        generation = _generation_in(self.root / entry_id) if _ID.fullmatch(entry_id) else None
        if generation is None:
            raise VolumeFailed(f"{entry_id!r} is not in this node's trash: see `orchestr8 volume list --deleted`")
        return generation

    def take(self, entry_id: str, destination: Path) -> None:
        """Move an entry's data out of the trash."""
        with self.lock:
            self.generation(entry_id).rename(destination)
            sync_directory(destination.parent)
            remove_tree(self.root / entry_id)

    def purge(self, entry_id: str) -> None:
        """Delete an entry permanently. Its data is renamed first, so that partly deleted data never looks intact."""
        with self.lock:
            generation = self.generation(entry_id)
            generation.rename(generation.with_name(f"{_PURGING}{generation.name}"))
            sync_directory(generation.parent)
        try:
            _remove_entry(generation.parent)
        except VolumeFailed as error:
            raise VolumeFailed(
                f"{error.message}; the entry has left the trash, and the worker retries freeing its space at each start"
            ) from error

    def age_seconds(self, entry_id: str) -> int:
        """Return an entry's age. A missing or damaged record counts as new, which keeps the data longer."""
        try:
            return int((self.generation(entry_id).parent / _AGE).read_bytes())
        except (OSError, ValueError, VolumeFailed):
            return 0

    def add_age(self, entry_id: str, seconds: float) -> None:
        """Overwrite the record in place, which also works on a full disk."""
        with self.lock:
            descriptor = os.open(self.generation(entry_id).parent / _AGE, os.O_WRONLY | os.O_CREAT, 0o600)
            with closing_fd(descriptor):
                os.write(descriptor, b"%012d" % (self.age_seconds(entry_id) + int(seconds)))

    def is_pinned(self, entry_id: str) -> bool:
        """Return whether the entry holds a snapshot that a user made. An unreadable marker counts as one."""
        try:
            generation = self.generation(entry_id)
            # The contents of files-N belong to the user, who must not be able to pin an entry.
            markers = generation.glob("snapshots/[!.]*") if is_disk(generation) else ()
            return any(not msgspec.json.decode(each.read_bytes(), type=SnapshotInfo).automatic for each in markers)
        except VolumeFailed:
            return False
        except (OSError, msgspec.DecodeError):
            return True

    def size_bytes(self, entry_id: str) -> int:
        try:
            return disk_bytes(self.generation(entry_id), shares_links=True)
        except VolumeFailed:  # it was purged or restored meanwhile
            return 0

    def contents(self, entry_id: str) -> TrashContents:
        """Use the change times, which a pod cannot set back. That of the top directory only shows the move here."""
        with ConfinedDirectory(self.generation(entry_id)) as tree:
            blocks, inodes, changed_at = 0.0, 0.0, os.fstat(tree.descriptor).st_mtime
            entries = tree.walk()
            for entry in itertools.islice(entries, _FILES_MAX):
                status = entry.status()
                share = 1 if stat.S_ISDIR(status.st_mode) else 1 / max(status.st_nlink, 1)
                blocks, inodes = blocks + status.st_blocks * share, inodes + share
                changed_at = max(changed_at, status.st_ctime)
            is_complete = next(entries, None) is None and changed_at < _YEAR_9000
        return TrashContents(
            size_bytes=round(blocks) * BLOCK_BYTES,
            inodes=round(inodes),
            changed_at=dt.datetime.fromtimestamp(max(changed_at, 0), dt.UTC) if is_complete else None,
        )

    def occupies(self, entry_id: str, directory: str) -> bool:
        generation = self.generation(entry_id)
        if is_disk(generation) and not any(generation.glob("*.img")):  # it is on a logical volume
            return False
        return self.root.stat().st_dev == Path(directory or self.root.parents[1]).stat().st_dev

    def _directories(self) -> list[Path]:
        return [each for each in self.root.iterdir() if _ID.fullmatch(each.name)] if self.root.is_dir() else []


class LinuxTrash:
    """The ``VolumeTrash`` for this machine."""

    def __init__(self, directory: TrashDirectory) -> None:
        self._directory = directory

    async def entries(self) -> list[TrashEntry]:
        return await _in_thread(self._directory.entries)

    async def purge(self, entry_id: str) -> None:
        await _in_thread(self._directory.purge, entry_id)

    async def age_seconds(self, entry_id: str) -> float:
        return await _in_thread(self._directory.age_seconds, entry_id)

    async def add_age(self, entry_id: str, seconds: float) -> None:
        await _in_thread(self._directory.add_age, entry_id, seconds)

    async def is_pinned(self, entry_id: str) -> bool:
        return await _in_thread(self._directory.is_pinned, entry_id)

    async def size_bytes(self, entry_id: str) -> int:
        return await _in_thread(self._directory.size_bytes, entry_id)

    async def contents(self, entry_id: str) -> TrashContents:
        return await _in_thread(self._directory.contents, entry_id)

    async def occupies(self, entry_id: str, directory: str) -> bool:
        return await _in_thread(self._directory.occupies, entry_id, directory)


async def _in_thread(function: Callable[..., T], *arguments: Any) -> T:
    with volume_failures():
        return await trio.to_thread.run_sync(function, *arguments)


def _remove_entry(directory: Path) -> None:
    for generation in directory.glob(f"{_PURGING}*"):
        remove_generation(generation)
    remove_tree(directory)


def _generation_in(directory: Path) -> Path | None:
    with contextlib.suppress(FileNotFoundError):
        return next(
            (each for each in directory.iterdir() if not each.name.startswith((".", _DESCRIPTION, _PURGING, _AGE))),
            None,
        )
    return None
