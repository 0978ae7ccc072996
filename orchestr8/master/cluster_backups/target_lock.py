"""Sets the lock on an S3 target, and keeps it while this master leads. backup/versions/ makes the requests."""

from __future__ import annotations

import datetime as dt
import functools
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

import msgspec
import trio

from orchestr8.backup.manager import BackupManager
from orchestr8.backup.ownership import OWNED
from orchestr8.backup.protocols import TargetFailed
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY, parse_address
from orchestr8.backup.restic.messages import Repository
from orchestr8.errors import BadField, BadRequest, Conflict, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.cluster_backups.target_owner import TargetOwner
from orchestr8.master.volume_rules.backup_lock import DAYS_MAX, DEFAULT_DAYS, BackupLock
from orchestr8.master.volume_rules.backup_target import (
    lock_writes,
    read_lock,
    read_ownership,
    read_target,
    target_repository,
)
from orchestr8.store.command import Txn
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import Attempts, Backoff
from orchestr8.util.wakeup import next_tick

if TYPE_CHECKING:
    from orchestr8.backup.versions.bucket import Bucket

T = TypeVar("T")

NOT_S3 = "SFTP and file targets cannot be locked. Use an S3 bucket with object lock"
TURNED_OFF = "the lock was turned off"
_POLL_SECONDS = 2.0
_CHECK_SECONDS = 60.0
_RENEWAL_SECONDS = 12 * 3_600.0
_BACKOFF = Backoff(60.0, 6 * 3_600.0)  # each attempt starts from the first file
_ERROR_CHARS = 500


def check_lock_days(address: str, days: int | None) -> None:
    if days is not None and not 0 <= days <= DAYS_MAX:
        raise BadField(f"--lock must be from 1d to {DAYS_MAX}d, or off", "lockDays", f"Enter at most {DAYS_MAX} days.")
    if days and parse_address(address).scheme != "s3":
        raise BadRequest(f"--lock: {NOT_S3}")


async def set_lock(repository: Repository, days: int | None, before: BackupLock | None, now: dt.datetime) -> BackupLock:
    """Configure and test the bucket, and return its lock. Raises BadRequest.

    Without ``days``, a target keeps the choice from ``before``, and otherwise gets the default if it can be locked.
    """
    if parse_address(repository.address).scheme != "s3":
        return BackupLock(days=0, set_at=now, since=now, obstacle=NOT_S3)
    before = None if before is None or before.obstacle else before
    return await _with_bucket(repository, functools.partial(_configure, days=days, before=before, now=now))


def _configure(bucket: Bucket, days: int | None, before: BackupLock | None, now: dt.datetime) -> BackupLock:
    from orchestr8.backup.versions.lock import CannotLock, enable_lock, supports_lock

    is_required = days is not None or before is not None
    lock = BackupLock(days=days if days is not None else before.days if before else DEFAULT_DAYS, set_at=now, since=now)
    if before is not None and before.days == lock.days:
        lock = msgspec.structs.replace(lock, since=before.since, renewed_at=before.renewed_at)
    if not lock.days:  # a bucket with object lock still needs its old versions removed
        return lock if before or supports_lock(bucket) else msgspec.structs.replace(lock, obstacle=TURNED_OFF)
    try:
        enable_lock(bucket, lock.kept_days, has_consent=is_required)
    except (CannotLock, TargetFailed) as error:
        if is_required:
            reason = f"cannot lock the backups: {error.message}. To back up without a lock, pass --lock off"
            advice = f"The backups cannot be locked: {error.message}. Enter 0 to back up without a lock."
            raise BadField(reason, "lockDays", advice) from error
        return msgspec.structs.replace(lock, days=0, obstacle=error.message)
    return lock


async def shorten_retention(repository: Repository, before: BackupLock | None, lock: BackupLock) -> str:
    """Return a warning or "". Call this after storing the lock, or the leader would take it for an intruder's work."""
    if before is None or lock.days >= before.days:
        return ""

    def shorten(bucket: Bucket) -> bool:
        from orchestr8.backup.versions.lock import shorten_lock

        return shorten_lock(bucket, before.kept_days, lock.kept_days if lock.days else 0)

    try:
        reason = "" if await _with_bucket(repository, shorten) else "other data may rely on it"
    except TargetFailed as error:
        reason = error.message
    return reason and f"the bucket keeps its default retention, which you can change at its provider: {reason}"


class _Duty(NamedTuple):
    address: str
    set_at: dt.datetime


class LockKeeper:
    """Checks the bucket's default retention every minute, and renews the lock every day."""

    def __init__(self, keeper: BackupManager, owner: TargetOwner, names: NameGenerator, clock: Clock) -> None:
        self._store, self._owner, self._names, self._clock = keeper.store, owner, names, clock

    async def run(self) -> None:
        """Work while this master leads and the cluster owns the target, and start again when the target is set."""
        while True:
            duty = self._duty()
            async with trio.open_nursery() as nursery:
                if duty is not None:
                    nursery.start_soon(self._renew_daily, duty)
                    nursery.start_soon(self._watch_retention, duty)
                while self._duty() == duty:  # noqa: ASYNC110 - the store has no event for it
                    await trio.sleep_until(next_tick(_POLL_SECONDS))
                nursery.cancel_scope.cancel()

    def _duty(self) -> _Duty | None:
        view = self._store.view()
        target, lock = read_target(view), read_lock(view)
        if not self._store.leads or target is None or lock is None or lock.obstacle or read_ownership(view) != OWNED:
            return None
        return _Duty(target.address, lock.set_at)

    async def _renew_daily(self, duty: _Duty) -> None:
        backoff_seconds = 0.0
        while lock := read_lock(self._store.view()):
            if lock.is_due(now := self._clock.now()):
                try:
                    with trio.fail_after(_RENEWAL_SECONDS):
                        leak = await self._write(duty, functools.partial(_renew, lock=lock))
                    await self._record(duty, renewed_at=now, leak=leak[:_ERROR_CHARS], error="")
                    backoff_seconds = 0.0
                except (Orchestr8Error, trio.TooSlowError) as error:
                    reason = str(error) or f"it did not finish within {_RENEWAL_SECONDS / 3_600:.0f} hours"
                    get_logger().warning("cannot renew the lock on the backups", reason=reason)
                    with suppress(Orchestr8Error):  # the renewal becomes overdue all the same
                        await self._record(duty, error=reason[:_ERROR_CHARS])
                    backoff_seconds = _BACKOFF.following(backoff_seconds)
            await trio.sleep(backoff_seconds or _CHECK_SECONDS)

    async def _watch_retention(self, duty: _Duty) -> None:
        """Put back a weakened default at once. The next renewal locks the files that were uploaded without it."""
        lock = read_lock(self._store.view())
        is_expected = lock is not None and lock.is_reverted and lock.renewed_at is None  # the intruder is known
        while (lock := read_lock(self._store.view())) and lock.days:
            try:
                if await self._write(duty, functools.partial(_is_weakened, lock=lock)):
                    if lock.weakened_at is None and not is_expected:
                        await self._record(duty, weakened_at=self._clock.now())
                    is_expected = False
                    await self._write(duty, functools.partial(_repair, lock=lock))
                is_expected = False
            except Orchestr8Error as error:
                get_logger().warning("cannot check the bucket's default retention", reason=error.message)
            await trio.sleep(_CHECK_SECONDS)

    async def _write(self, duty: _Duty, work: Callable[[Bucket], T]) -> T:
        async with self._owner.writing(duty.address):
            if self._duty() != duty:
                raise Conflict("the backup target has just changed")
            return await _with_bucket(target_repository(self._store.view(), CLUSTER_REPOSITORY), work)

    async def _record(self, duty: _Duty, **changes: Any) -> None:
        attempts = Attempts(5)
        while self._duty() == duty and (lock := read_lock(view := self._store.view())):
            with attempts:
                changed = msgspec.structs.replace(lock, **changes)
                await self._store.propose(Txn(self._names.uid(), *lock_writes(view, changed)))
                return


def _renew(bucket: Bucket, lock: BackupLock) -> str:
    from orchestr8.backup.versions.renewal import renew

    keep = dt.timedelta(days=lock.kept_days)
    return renew(bucket, keep, locks=lock.days > 0, since=lock.since, previous=lock.renewed_at)


def _is_weakened(bucket: Bucket, lock: BackupLock) -> bool:
    from orchestr8.backup.versions.lock import is_weakened

    return is_weakened(bucket, lock.kept_days)


def _repair(bucket: Bucket, lock: BackupLock) -> None:
    from orchestr8.backup.versions.lock import set_default_days

    set_default_days(bucket, lock.kept_days)


async def _with_bucket(repository: Repository, work: Callable[[Bucket], T]) -> T:
    """Run blocking requests in a thread, which stops at its next file or page if the caller is cancelled."""

    def run() -> T:
        from orchestr8.backup.versions.bucket import Bucket

        return work(Bucket(repository.address, repository.credentials, trio.from_thread.check_cancelled))

    return await trio.to_thread.run_sync(run, abandon_on_cancel=True)
