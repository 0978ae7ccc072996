"""The results of a volume's backups, stored as JSON in an annotation of its PersistentVolume. Pure.

Masters of different versions read the annotation, so add fields but never change existing ones.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.storage.volume import PersistentVolume

BACKUP_STATUS = "orchestr8.io/backup-status"
_ERROR_CHARS_MAX = 500


class CompletedBackup(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """A successful backup. A live copy was read from files that may have been changing, and not from a snapshot.

    ``node`` read the volume. Earlier releases do not record it.
    """

    id: str
    at: dt.datetime
    size_bytes: int = 0
    is_live_copy: bool = False
    node: str = ""


class Attempt(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """A backup or a trial restore. ``error`` is empty if it succeeded. ``failures`` counts failures in a row."""

    at: dt.datetime
    error: str = ""
    failures: int = 0


class VolumeBackupStatus(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """``failure`` is the latest attempt if it failed, and ``verified`` is the latest trial restore."""

    target: str = ""
    last: CompletedBackup | None = None
    failure: Attempt | None = None
    verified: Attempt | None = None


def read_backup_status(volume: PersistentVolume) -> VolumeBackupStatus:
    """Return the volume's backup status. A missing or damaged annotation means that there is no backup."""
    try:
        return msgspec.json.decode(volume.metadata.annotations.get(BACKUP_STATUS, "{}"), type=VolumeBackupStatus)
    except msgspec.DecodeError:
        return VolumeBackupStatus()


def with_backup(status: VolumeBackupStatus, backup: CompletedBackup) -> VolumeBackupStatus:
    return msgspec.structs.replace(status, last=backup, failure=None)


def with_failure(status: VolumeBackupStatus, now: dt.datetime, error: str) -> VolumeBackupStatus:
    return msgspec.structs.replace(status, failure=_next_attempt(status.failure, now, error))


def with_verification(status: VolumeBackupStatus, now: dt.datetime, error: str) -> VolumeBackupStatus:
    return msgspec.structs.replace(status, verified=_next_attempt(status.verified, now, error))


def _next_attempt(previous: Attempt | None, now: dt.datetime, error: str) -> Attempt:
    failures = (previous.failures if previous else 0) + 1 if error else 0
    return Attempt(at=now, error=error[:_ERROR_CHARS_MAX], failures=failures)
