"""Reads a backup target as it was at an earlier time, and makes that its current contents.

Reverting only adds versions and delete markers, so it destroys nothing, and gives the same result however often it is
interrupted or was run with another time. restic then needs no knowledge of versions, and backups can continue.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec

from orchestr8.backup.versions import history as files
from orchestr8.backup.versions.bucket import Bucket, BucketRepository, in_parallel
from orchestr8.backup.versions.history import CONFIG, DIRECTORIES, INVENTORY, FileVersion, History, Inventory

_REPOSITORIES_AT_ONCE, _THREADS = 4, 12
_DOWNLOADS_AT_ONCE = 4
_RESTIC_PARTS = (*DIRECTORIES, CONFIG)


class Reverted(NamedTuple):
    """The numbers of files that were brought back, that were hidden, and that the bucket no longer has.

    ``damaged_at`` is set if the repository had already been damaged at the chosen time.
    """

    path: str
    copied: int
    hidden: int
    missing: int
    damaged_at: dt.datetime | None


def download(repository: BucketRepository, at: dt.datetime, directory: Path) -> int:
    """Copy a repository as it was into a directory, without writing to the bucket. Return the number of files."""

    def save(version: FileVersion) -> str:
        path = directory / version.name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(repository.read(version))
        return version.name

    wanted = (version for _, version in _versions_at(repository, at, repository.read_inventory(at)) if version)
    return len(in_parallel(save, wanted, _DOWNLOADS_AT_ONCE))


def revert(bucket: Bucket, at: dt.datetime, lock: dt.timedelta | None) -> list[Reverted]:
    """Return every repository to a time. The copies get their own ``lock``, as an intruder may have set the default."""
    until = bucket.now() + lock if lock else None
    return in_parallel(lambda each: _revert_repository(each, at, until), bucket.repositories(), _REPOSITORIES_AT_ONCE)


def find_damage(bucket: Bucket, *, is_thorough: bool) -> dt.datetime | None:
    """Return when files were first overwritten or repositories deleted. A quick search reads only each `config`."""
    parts = ("snapshots/", "index/", "data/", "keys/", CONFIG) if is_thorough else (CONFIG,)
    times = in_parallel(lambda each: files.first_damage(each.histories(parts)), bucket.repositories(), _THREADS)
    return min(filter(None, times), default=None)


def _revert_repository(repository: BucketRepository, at: dt.datetime, until: dt.datetime | None) -> Reverted:
    inventory = repository.read_inventory(at)
    missing = set(inventory.entries if inventory else ())
    entries: set[str] = set()
    damage: list[dt.datetime] = []

    def changes() -> Iterator[FileVersion | str]:
        for history, wanted in _versions_at(repository, at, inventory):
            current, earlier = history[-1], [each for each in history if each.at < at]
            damage.extend(filter(None, [files.first_damage([earlier])]))
            if files.is_backup_file(current.name) and not all(each.is_marker for each in earlier):
                missing.discard(files.inventory_entry(current.name))
            if wanted:
                entries.add(files.inventory_entry(wanted.name))
                if not current.has_contents_of(wanted):
                    yield wanted
            elif not current.is_marker:
                yield current.name

    def apply(change: FileVersion | str) -> bool:
        if isinstance(change, str):
            repository.hide(change)
        else:
            repository.make_current(change, until)
        return isinstance(change, FileVersion)

    done = in_parallel(apply, changes(), _THREADS)
    if done:
        since = repository.bucket.now() + dt.timedelta(seconds=1)  # after the last marker, as the time is rounded down
        repository.write(INVENTORY, msgspec.json.encode(Inventory(since, frozenset(entries))), until)
    return Reverted(repository.path, sum(done), len(done) - sum(done), len(missing), min(damage, default=None))


def _versions_at(
    repository: BucketRepository, at: dt.datetime, inventory: Inventory | None
) -> Iterator[tuple[History, FileVersion | None]]:
    """Yield every file that restic would read. Its lock files belong to processes that have ended."""
    for history in repository.histories(_RESTIC_PARTS):
        if files.is_backup_file(history[0].name):
            yield history, files.version_at(history, at, inventory)
        elif files.is_read_by_restic(history[0].name):
            yield history, None
