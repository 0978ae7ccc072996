"""Extends the lock on every file that a backup needs, and removes the versions that no restore can need any more.

A pass sends one request for each file that existed since the last pass, and a few for each repository and for each
thousand versions.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

import msgspec

from orchestr8.backup.protocols import TargetFailed
from orchestr8.backup.s3 import RequestRefused
from orchestr8.backup.versions import history as files
from orchestr8.backup.versions.bucket import Bucket, BucketRepository, in_parallel
from orchestr8.backup.versions.history import INVENTORY, LOCK_TEST, FileVersion, Inventory

_UPLOAD_TIME = dt.timedelta(hours=1)  # a version is dated from the start of its upload, but listed only at the end
_THREADS = 4
_BATCH = 1_000
_FAILURES_MAX = _SAMPLES = 10


def renew(bucket: Bucket, keep: dt.timedelta, *, locks: bool, since: dt.datetime, previous: dt.datetime | None) -> str:
    """Keep each version for ``keep`` after its deletion. Raises TargetFailed unless everything was locked.

    ``previous`` is the start of the last complete pass. Nothing is removed until ``keep`` has passed ``since`` the lock
    was set or the cluster restored, because an older version may then be the only good one. Return why the
    server did not remove expired versions, or "".
    """
    now, leak = bucket.now(), ""
    failures: list[TargetFailed] = []
    for repository in bucket.repositories():
        one = _Pass(repository, now, keep, locks=locks, removes=since + keep <= now)
        try:
            one.run(previous)
        except TargetFailed as error:  # the other repositories still get their locks
            failures.append(error)
            if len(failures) >= _FAILURES_MAX:
                break
        leak = leak or one.leak
    if failures:
        raise failures[0]
    return leak


class _Pass:
    def __init__(
        self, repository: BucketRepository, now: dt.datetime, keep: dt.timedelta, *, locks: bool, removes: bool
    ) -> None:
        self._repository, self._now, self._keep, self._locks, self._removes = repository, now, keep, locks, removes
        self._entries: set[str] = set()
        self._expired: list[FileVersion] = []
        self.leak = ""

    def run(self, previous: dt.datetime | None) -> None:
        earlier = self._repository.read_inventory()
        # After a restore to an earlier time, the files that it has hidden must stay out.
        since = max(self._now - _UPLOAD_TIME, min(earlier.since, self._now)) if earlier else self._now - _UPLOAD_TIME
        unlocked_since = min(since, previous - _UPLOAD_TIME) if previous else since
        in_parallel(lambda each: self._repository.lock(*each), self._walk(since, unlocked_since), _THREADS)
        self._remove_expired()
        until = self._now + self._keep if self._locks else None
        if self._entries:
            self._repository.write(INVENTORY, msgspec.json.encode(Inventory(since, frozenset(self._entries))), until)
        elif earlier:  # the repository was deleted, so its inventory can expire too
            self._repository.hide(INVENTORY)

    def _walk(self, since: dt.datetime, unlocked_since: dt.datetime) -> Iterator[tuple[FileVersion, dt.datetime]]:
        """Yield the versions to lock, and until when. Meanwhile fill the inventory and remove expired versions."""
        unlocked_since = max(unlocked_since, self._now - self._keep + _UPLOAD_TIME)  # a lock must end in the future
        for history in self._repository.histories():
            name = history[0].name
            if files.is_backup_file(name) and files.alive_since(history, since):
                self._entries.add(files.inventory_entry(name))
            if self._locks and (files.is_backup_file(name) or name == INVENTORY):
                for version, end in files.alive_since(history, unlocked_since):
                    self._repository.bucket.check_cancelled()
                    yield version, (end or self._now).replace(microsecond=0) + self._keep
            if self._removes and (files.is_read_by_restic(name) or name in (INVENTORY, LOCK_TEST)):
                self._expired += files.expired(history, self._now - self._keep)
                if len(self._expired) >= _BATCH:
                    self._remove_expired()

    def _remove_expired(self) -> None:
        """A marker goes only after the versions below it, which would otherwise become current again."""
        batch, self._expired = self._expired, []
        try:
            kept = self._repository.remove([each for each in batch if not each.is_marker])
            names = {each.name for each in kept}
            self._repository.remove([each for each in batch if each.is_marker and each.name not in names])
            for version in kept[:_SAMPLES] if self._locks and not self.leak else ():  # a longer lock is no fault
                if (self._repository.locked_until(version) or self._now) <= self._now:
                    self.leak = f"the server refuses to delete an expired version in {self._repository.path}"
        except RequestRefused as refusal:
            self.leak = refusal.message
