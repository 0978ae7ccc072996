"""Decides which backups and trial restores are due, and what to keep. Pure.

Every decision follows from the volumes' annotations, so a new leader continues where the previous one stopped. An
interrupted run records nothing and is therefore still due.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator, Sequence

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_policy import BackupPolicy, is_opted_out
from orchestr8.api.storage.backup_status import Attempt, CompletedBackup, VolumeBackupStatus, awaits_trial
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.ownership import OWNED
from orchestr8.backup.restic.messages import BackupRecord, Retention
from orchestr8.limits import REWIND_SECONDS
from orchestr8.master.storage.access.serving_nodes import holds_volume, node_serving
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.volume_rules.backup_target import read_ownership, read_target
from orchestr8.master.volume_rules.exposure import is_continuous
from orchestr8.master.volume_rules.volume_backups import claim_of, next_backup_at, status_in
from orchestr8.store.view import View
from orchestr8.util.clock import is_future, past_time
from orchestr8.util.retries import Backoff

_VERIFY_EVERY = dt.timedelta(days=30)
# A trial restore downloads the whole backup, so the extra ones for changed databases are rationed by its size.
_TRIAL_BYTES_PER_HOUR, _TRIAL_DELAY_MAX = 1 << 30, dt.timedelta(days=7)
_KEEP_MANUAL_FOR = dt.timedelta(days=2)
_BACKUP_BACKOFF, _VERIFY_BACKOFF = Backoff(60, 3_600), Backoff(900, 86_400)


class DueRun(msgspec.Struct, frozen=True):
    """A backup or trial restore that has been due since ``at``."""

    at: dt.datetime
    bound: BoundClaim
    is_trial: bool


def obstacle(volume: PersistentVolume, node: Node) -> str:
    """Return why the volume must not be backed up now, or ""."""
    annotations = volume.metadata.annotations
    if storage.RESTORE_PENDING in annotations:
        return "its data is waiting to be restored"
    if storage.BUSY in annotations:
        return "its data is being restored or moved"
    if storage.DIRECTORY_CREATED not in annotations and volume.spec.csi is None:
        return "its volume has not been created on the node yet"
    if volume.metadata.deletion_timestamp is not None:
        return "its volume is being deleted"
    return "" if node.is_ready else f"node {node.metadata.name} is not ready"


def retention(
    policy: BackupPolicy, backups: Sequence[BackupRecord], now: dt.datetime, skipped: dt.timedelta
) -> Retention:
    """Return what to keep of one volume's backups.

    restic keeps only the last backup of each day, which would drop a manual backup made just before a risky change.
    ``last`` is therefore raised until it covers every recent manual backup. If the clock has ``skipped`` time, the
    current periods may not be real, so they displace no others.

    An editor can change the policy, so ``hourly`` always covers the range of a rewind, and one backup before it.
    """
    keep = Retention(**(policy.keep or {}))
    if skipped:
        keep = Retention(**{name: count and count + 1 for name, count in msgspec.structs.asdict(keep).items()})
    covered, made_at = 1, now
    for count, backup in enumerate(reversed(backups), start=1):
        made_at = min(made_at, backup.at)  # whatever its date, a backup is older than the next one
        if backup.is_manual and now - skipped - made_at < _KEEP_MANUAL_FOR:
            covered = count
    since = now - skipped - dt.timedelta(seconds=REWIND_SECONDS)
    hours = {each.at.timestamp() // 3600 for each in backups if each.at >= since}
    return msgspec.structs.replace(keep, last=max(keep.last, covered), hourly=max(keep.hourly, len(hours) + 1))


def is_gone(last: CompletedBackup | None, backups: Sequence[BackupRecord]) -> bool:
    """Return whether a volume's backups in the target lack its last one, and any newer one that has replaced it."""
    return last is not None and not any(each.id == last.id or each.at >= last.at for each in backups)


def due_runs(view: View, now: dt.datetime) -> Iterator[DueRun]:
    """Yield the most overdue backup or trial restore of each volume, if it can run."""
    target = read_target(view)
    if target is None or read_ownership(view) != OWNED:
        return
    for volume in view.list(PersistentVolume):
        claim = claim_of(view, volume)
        if claim is None or claim.status.phase != "Bound" or is_opted_out(claim.metadata.annotations):
            continue
        status = status_in(target, volume)
        backup_at = (
            _retry_at(status.failure, _backup_backoff(view, volume, claim, status), now)
            if status.failure
            else next_backup_at(view, target, volume, claim, now)
        )
        times = ((backup_at, False), (_next_verification_at(status, now), True))
        for at, is_trial in sorted((at, is_trial) for at, is_trial in times if at is not None and at <= now):
            if not (node := node_serving(view, volume)) or obstacle(volume, node):
                break
            # If no node holds an NFS or CSI volume, its trial restore waits for the node of the next backup.
            if not is_trial or holds_volume(view, volume, node):
                yield DueRun(at, BoundClaim(claim, volume, node), is_trial)
                break


def due_first_backups(view: View, namespace: str, now: dt.datetime) -> list[str]:
    """Return the namespace's claims whose first backup is running or waiting for its turn."""
    target = read_target(view)
    return [
        each.bound.claim.metadata.name
        for each in due_runs(view, now)
        if target and each.bound.claim.metadata.namespace == namespace
        if (status := status_in(target, each.bound.volume)).last is None and status.failure is None
    ]


def _backup_backoff(
    view: View, volume: PersistentVolume, claim: PersistentVolumeClaim, status: VolumeBackupStatus
) -> Backoff:
    """Continuous backups resume within their period once the cause is gone."""
    if status.watch is None or not is_continuous(view, volume, claim):
        return _BACKUP_BACKOFF
    return _BACKUP_BACKOFF._replace(longest_seconds=status.watch.period_seconds)


def _next_verification_at(status: VolumeBackupStatus, now: dt.datetime) -> dt.datetime | None:
    if status.last is None:
        return None
    if status.verified is None or is_future(status.verified.at, now):
        return status.last.at
    # A new backup is the remedy for a failed trial restore, so it is tried without the backoff. Continuous ones are
    # too frequent for that.
    is_newer = status.last.at > status.verified.at or status.verified.last_backup not in ("", status.last.id)
    if status.verified.error and is_newer and not status.last.is_continuous:
        return status.last.at
    if awaits_trial(status.last, status.verified):
        delay = min(dt.timedelta(hours=status.last.size_bytes // _TRIAL_BYTES_PER_HOUR), _TRIAL_DELAY_MAX)
        return max(status.last.at, status.verified.at + delay)
    if status.verified.error:
        return _retry_at(status.verified, _VERIFY_BACKOFF, now)
    return status.verified.at + _VERIFY_EVERY


def _retry_at(failure: Attempt, backoff: Backoff, now: dt.datetime) -> dt.datetime:
    return past_time(failure.at, now) + dt.timedelta(seconds=backoff.after(failure.failures))
