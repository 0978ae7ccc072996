"""Judges whether a volume is backed up, for status reports, metrics and warnings. Pure."""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.storage.backup_status import Attempt, CompletedBackup, read_backup_status
from orchestr8.api.storage.volume import PersistentVolume, is_locally_provisioned
from orchestr8.master.state.backup_target import read_target
from orchestr8.store.view import View

UNMANAGED = "Unmanaged"  # not on a disk that orchestr8 manages, or not bound to a claim
NO_TARGET, OPTED_OUT = "NoTarget", "OptedOut"
PENDING = "Pending"  # the first backup is not overdue yet
OK, MISSING, OLD, FAILED, UNVERIFIED = "Ok", "Missing", "Old", "Failed", "VerificationFailed"
_FIRST_WITHIN, _OLD_AFTER = dt.timedelta(hours=6), dt.timedelta(hours=30)


class BackupHealth(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``last`` is the newest backup in the current target. ``error`` explains FAILED and UNVERIFIED."""

    state: str
    last: CompletedBackup | None = None
    verified: Attempt | None = None
    error: str = ""


def backup_health(view: View, volume: PersistentVolume, now: dt.datetime) -> BackupHealth:
    if not is_locally_provisioned(volume) or volume.spec.claim_ref is None:
        return BackupHealth(state=UNMANAGED)
    target, status = read_target(view), read_backup_status(volume)
    if target is None:
        return BackupHealth(state=NO_TARGET)
    if status.target != target.address:
        status = type(status)()
    state, error = OK, ""
    if status.failure is not None:
        state, error = FAILED, status.failure.error
    elif status.last is None:
        since = max(target.since, volume.metadata.creation_timestamp or target.since)
        state = MISSING if now - since > _FIRST_WITHIN else PENDING
    elif now - status.last.at > _OLD_AFTER:
        state = OLD
    elif status.verified is not None and status.verified.error:
        state, error = UNVERIFIED, status.verified.error
    return BackupHealth(state=state, last=status.last, verified=status.verified, error=error)
