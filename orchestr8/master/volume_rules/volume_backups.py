"""Judges whether a volume is backed up, for status reports, metrics and warnings. Pure."""

from __future__ import annotations

import datetime as dt
import zlib

import msgspec

from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage.backup_policy import is_opted_out, read_schedule
from orchestr8.api.storage.backup_status import (
    PERIOD_SECONDS,
    Attempt,
    ChangeWatch,
    CompletedBackup,
    VolumeBackupStatus,
    read_backup_status,
)
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import supports_backups
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.state.sleep import asleep_since
from orchestr8.master.volume_rules.backup_target import BackupTarget, read_outage, read_target
from orchestr8.master.volume_rules.exposure import has_idle_archive, is_continuous, saved_until
from orchestr8.store.view import View
from orchestr8.util.clock import LONG_AGO, is_future, past_time

UNMANAGED = "Unmanaged"  # of a type that orchestr8 does not back up, or not bound to a claim
NO_TARGET, OPTED_OUT = "NoTarget", "OptedOut"
PENDING = "Pending"  # the first backup is not overdue yet
OK, MISSING, OLD, FAILED, UNVERIFIED = "Ok", "Missing", "Old", "Failed", "VerificationFailed"
UNREACHABLE = "TargetUnreachable"  # the last backup cannot be restored now
CHANGED = "FilesChanged"  # files were rewritten during the last live copy, and no backup command makes up for that
_OVERDUE_AFTER = dt.timedelta(hours=6)  # leaves time for a large backup, and for others on the same node
_FIRST_AFTER = dt.timedelta(minutes=10)  # a new volume's application must start before its backup command can work
_FIRST_CONTINUOUS_AFTER = dt.timedelta(seconds=PERIOD_SECONDS)
_DAY = dt.timedelta(days=1)


class BackupHealth(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``last`` is the newest backup in the current target. ``error`` explains FAILED and UNVERIFIED.

    The target has every write before ``saved_until``. A continuous backup saves a change within ``interval_seconds``.
    A PENDING volume gets its first backup at ``first_due_at``, which is unknown while the target is unreachable.
    """

    state: str
    last: CompletedBackup | None = None
    verified: Attempt | None = None
    error: str = ""
    saved_until: dt.datetime | None = None
    interval_seconds: int | None = None
    first_due_at: dt.datetime | None = None


def backup_health(view: View, volume: PersistentVolume, now: dt.datetime) -> BackupHealth:
    claim = claim_of(view, volume)
    if claim is None:
        return BackupHealth(state=UNMANAGED)
    target = read_target(view)
    is_off = is_opted_out(claim.metadata.annotations)
    if target is None:
        return BackupHealth(state=OPTED_OUT if is_off else NO_TARGET)
    status = status_in(target, volume)
    state, error = OK, ""
    until, interval = saved_until(view, volume, claim, status, now), None
    if until is not None and status.archive is None and is_continuous(view, volume, claim):
        interval = (status.watch or ChangeWatch(at=until)).interval
    if is_off:
        state = OPTED_OUT
    elif status.failure is not None:
        state, error = FAILED, status.failure.error
    elif status.last is None:
        since = max(target.since, volume.metadata.creation_timestamp or target.since)
        state = MISSING if abs(now - since) > _OVERDUE_AFTER else PENDING
    elif read_outage(view) is not None:
        state = UNREACHABLE
    elif (
        is_future(status.last.at, now) or now - _expected_by(claim, until or status.last.at, interval) > _OVERDUE_AFTER
    ):
        state = OLD
    elif status.verified is not None and status.verified.error:
        state, error = UNVERIFIED, status.verified.error
    elif status.last.may_be_inconsistent:
        state = CHANGED
    return BackupHealth(
        state=state,
        last=status.last,
        verified=status.verified,
        error=error,
        saved_until=until,
        interval_seconds=round(interval.total_seconds()) if interval else None,
        first_due_at=next_backup_at(view, target, volume, claim, now)
        if state == PENDING and not read_outage(view)
        else None,
    )


def protected_until(view: View, volume: PersistentVolume, now: dt.datetime) -> dt.datetime | None:
    """Return the time up to which the target has every write to the volume, or None without a backup."""
    claim, target = claim_of(view, volume), read_target(view)
    return saved_until(view, volume, claim, status_in(target, volume), now) if claim and target else None


def claim_of(view: View, volume: PersistentVolume) -> PersistentVolumeClaim | None:
    """Return the claim of a volume that orchestr8 backs up, or None for any other or a released volume."""
    reference = volume.spec.claim_ref
    if reference is None or not supports_backups(volume):
        return None
    claim = view.get(PersistentVolumeClaim, reference.namespace or "", reference.name or "")
    return claim if claim is not None and reference.uid in (None, "", claim.metadata.uid) else None


def status_in(target: BackupTarget, volume: PersistentVolume) -> VolumeBackupStatus:
    """Return the volume's status for this target. Backups in an earlier target do not count."""
    status = read_backup_status(volume)
    return status if status.target == target.address else VolumeBackupStatus(target=target.address)


def next_backup_at(
    view: View, target: BackupTarget, volume: PersistentVolume, claim: PersistentVolumeClaim, now: dt.datetime
) -> dt.datetime:
    """Return the first scheduled time after the last backup, so that any number of missed runs is made up once."""
    last, schedule = status_in(target, volume).last, read_schedule(claim.metadata.annotations)
    base_due_at = archive.base_due_at if (archive := status_in(target, volume).archive) else None
    if last is not None and base_due_at is not None and last.at < base_due_at <= now:
        return base_due_at
    is_watched = is_continuous(view, volume, claim)
    if not (last and is_watched) and (stopped_at := unsaved_stop(view, claim, status_in(target, volume))):
        return stopped_at
    if last is not None and (is_watched or has_idle_archive(status_in(target, volume), claim)):
        # This becomes due only if changes stay unsaved for a reason that no volume records.
        until = saved_until(view, volume, claim, status_in(target, volume), now)
        return past_time(until, now) + _DAY
    since = past_time(last.at if last else volume.metadata.creation_timestamp or target.since, now)
    due = schedule.after(since, dt.UTC) if schedule else None
    if last is None and schedule and _has_ready_pod(view, claim):
        return since
    if last is None:
        first = since + (_FIRST_CONTINUOUS_AFTER if is_watched else _FIRST_AFTER)
        return min(first, due) if due else first
    # By default each volume has its own time of day, which spreads the load on the nodes and the target.
    offset = dt.timedelta(seconds=zlib.crc32(volume.metadata.uid.encode())) % _DAY
    return due or since + _DAY - (since - LONG_AGO - offset) % _DAY


def awaits_sleep_backup(view: View, volume: PersistentVolume) -> bool:
    claim, target = claim_of(view, volume), read_target(view)
    return bool(claim and target and unsaved_stop(view, claim, status_in(target, volume)))


def unsaved_stop(view: View, claim: PersistentVolumeClaim, status: VolumeBackupStatus) -> dt.datetime | None:
    """Return when the claim's application fell asleep, unless a backup has begun since. That makes one due."""
    if is_opted_out(claim.metadata.annotations):
        return None
    stopped_at = asleep_since(view, claim.metadata.namespace, claim.metadata.name)
    saved = (each.at for each in (status.last, status.watch) if each is not None)
    return stopped_at if stopped_at and all(each < stopped_at for each in saved) else None


def _has_ready_pod(view: View, claim: PersistentVolumeClaim) -> bool:
    return any(
        pod.is_ready and uses_claim(pod, claim.metadata.name) for pod in view.list(Pod, claim.metadata.namespace)
    )


def _expected_by(claim: PersistentVolumeClaim, since: dt.datetime, interval: dt.timedelta | None) -> dt.datetime:
    if interval is not None:
        return since + interval
    schedule = read_schedule(claim.metadata.annotations)
    return (schedule.after(since, dt.UTC) if schedule else None) or since + _DAY
