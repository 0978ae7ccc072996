"""Decides from the versions of a repository's files what to lock, to remove and to bring back. Pure.

restic never changes a file, so a version lives from its upload until the delete marker of a prune. Object lock does not
protect markers, and without them a repository would refer to packs that expired long ago. Each renewal therefore also
stores a locked ``Inventory``, which distinguishes the files of that day from older ones.
"""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

import msgspec

CONFIG, INVENTORY, LOCK_TEST = "config", "inventory", "lock-test"
# A prune deletes in this order, so that no file refers to a missing one.
DIRECTORIES = ("locks/", "snapshots/", "index/", "data/", "keys/")
_RESTIC_FILE = re.compile(r"config|(?:keys|snapshots|index|data/[0-9a-f]{2})/[0-9a-f]{64}")
_ID = re.compile(r"[0-9a-fA-F]{64}")
_UNUSED_ID_CHARS = 48


class FileVersion(NamedTuple):
    """A version of a file or a delete marker. ``name`` is relative to the repository."""

    name: str
    id: str
    at: dt.datetime
    etag: str = ""
    size_bytes: int = 0
    is_marker: bool = False

    def has_contents_of(self, other: FileVersion) -> bool:
        return not self.is_marker and (self.etag, self.size_bytes) == (other.etag, other.size_bytes)


History = Sequence[FileVersion]  # of one file, oldest first and never empty


class Inventory(msgspec.Struct, frozen=True):
    """Every file that was needed after ``since`` is in ``entries``, or was uploaded after that time."""

    since: dt.datetime
    entries: frozenset[str]


def inventory_entry(name: str) -> str:
    return name if name == CONFIG else name[:-_UNUSED_ID_CHARS]


def is_backup_file(name: str) -> bool:
    """Return whether a backup may need the file, which excludes restic's lock files."""
    return _RESTIC_FILE.fullmatch(name) is not None


def is_read_by_restic(name: str) -> bool:
    """restic also reads a file in a subdirectory that it would never create."""
    is_named_by_id = _ID.fullmatch(name.rstrip("/").rpartition("/")[2]) is not None
    return name == CONFIG or (name.startswith(DIRECTORIES) and is_named_by_id)


def lifetimes(history: History) -> Iterator[tuple[FileVersion, dt.datetime | None]]:
    """Yield each version that has contents, and when it was replaced or deleted."""
    for version, successor in zip(history, (*history[1:], None), strict=True):
        if not version.is_marker:
            yield version, successor.at if successor else None


def alive_since(history: History, since: dt.datetime) -> list[tuple[FileVersion, dt.datetime | None]]:
    return [(version, end) for version, end in lifetimes(history) if end is None or end >= since]


def expired(history: History, cutoff: dt.datetime) -> list[FileVersion]:
    """Return the versions that ended before ``cutoff``, and the markers that hide nothing else."""
    kept = {version.id for version, _ in alive_since(history, cutoff)}
    return list(takewhile(lambda version: version.id not in kept, history))


def version_at(history: History, at: dt.datetime, inventory: Inventory | None) -> FileVersion | None:
    """Return the version that a file had just before ``at``. ``inventory`` is the newest from before that time.

    With an inventory, the indexes and packs that were pruned since then are included. An intruder could otherwise
    remove the marker of a snapshot or index, and leave those of its packs.
    """
    earlier = [each for each in history if each.at < at]
    version = next((each for each in reversed(earlier) if not each.is_marker), None)
    if version is None:
        return None
    if inventory is not None:
        if version.at < inventory.since and inventory_entry(version.name) not in inventory.entries:
            return None
        if version.name.startswith(("index/", "data/")):
            return version
    return None if earlier[-1].is_marker else version


def first_damage(histories: Iterable[History]) -> dt.datetime | None:
    """Return the time of the first change that restic never makes, unless it has been undone."""

    def damage(history: History) -> dt.datetime | None:
        versions = [each for each in history if not each.is_marker]
        if not versions or not is_backup_file(history[0].name):
            return None
        # Deleting any other file may be the work of a prune.
        changes = history if history[0].name == CONFIG else versions
        since_intact = list(takewhile(lambda each: not each.has_contents_of(versions[0]), reversed(changes)))
        return since_intact[-1].at if since_intact else None

    return min(filter(None, map(damage, histories)), default=None)
