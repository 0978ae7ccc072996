"""The results of a volume's backups, stored as JSON in an annotation of its PersistentVolume. Pure.

Masters of different versions read the annotation, so add fields but never change existing ones.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.volume import PersistentVolume

BACKUP_STATUS = "orchestr8.io/backup-status"
# A continuous backup starts one period after the last one, and has the rest of five minutes to finish.
PERIOD_SECONDS, UPLOAD_SECONDS = 210, 90
_CHECK_SECONDS, _CHECK_SLACK_SECONDS = 45, 15
_ERROR_CHARS_MAX = 500


class CompletedBackup(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """A successful backup. A live copy was read from files that may have been changing, and not from a snapshot.

    ``node`` read the volume, and ``changed`` names the files that were rewritten during a live copy. Earlier releases
    record neither. ``had_command`` is whether the claim had a backup command.
    """

    id: str
    at: dt.datetime
    size_bytes: int = 0
    is_live_copy: bool = False
    node: str = ""
    changed: FileNotes = FileNotes()
    has_changed_database: bool = False
    had_command: bool = False
    is_continuous: bool = False

    @property
    def may_be_inconsistent(self) -> bool:
        return bool(self.changed) and not self.had_command


class Attempt(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """A backup or a trial restore. ``error`` is empty if it succeeded. ``failures`` counts failures in a row.

    Of a trial restore, ``last_backup`` is the ID of the volume's last backup when it began. ``corrupt`` names damaged
    databases that a backup command's dump replaces, and ``unchecked`` the databases that could not be judged.
    """

    at: dt.datetime
    error: str = ""
    failures: int = 0
    last_backup: str = ""
    corrupt: FileNotes = FileNotes()
    unchecked: FileNotes = FileNotes()


class ArchiveStatus(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """The WAL archive of a PostgreSQL volume. It changes only with a problem, a restart or a backup.

    A new ``epoch`` needs a backup from after ``base_due_at``. ``ranges`` could be restored at the last backup.
    ``idle_head`` is the upload that was the newest then, until another follows.
    """

    epoch: str = ""
    base_due_at: dt.datetime | None = None
    ranges: tuple[tuple[dt.datetime, dt.datetime], ...] = ()
    late_since: dt.datetime | None = None
    error: str = ""
    lost_at: dt.datetime | None = None
    idle_head: str = ""


class BackupCost(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """What one continuous backup took, in seconds. ``check`` is the CPU time of a search for changes.

    ``earlier_pause`` is the pause of the backup before it.
    """

    processor: float = 0.0
    check: float = 0.0
    pause: float = 0.0
    earlier_pause: float = 0.0
    elapsed: float = 0.0


class ChangeWatch(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """The state of a volume's continuous backups. Its data had the ``version`` that is in the target at ``at``.

    ``unsaved_since`` is set if it may have changed after that time. ``tidied_at`` is when the repository was last
    checked and pruned.
    """

    at: dt.datetime
    version: str = ""
    unsaved_since: dt.datetime | None = None
    period_seconds: int = PERIOD_SECONDS
    cost: BackupCost = BackupCost()
    tidied_at: dt.datetime | None = None

    @property
    def check_seconds(self) -> float:
        """Return how often the leader looks for a change."""
        return _CHECK_SECONDS * self.period_seconds / PERIOD_SECONDS

    @property
    def check_lag(self) -> dt.timedelta:
        """Return how long a change can stay unnoticed."""
        return dt.timedelta(seconds=self.check_seconds + _CHECK_SLACK_SECONDS)

    @property
    def interval(self) -> dt.timedelta:
        """Return how long a change takes to reach the target."""
        return dt.timedelta(seconds=self.period_seconds + max(UPLOAD_SECONDS, self.cost.elapsed))


class VolumeBackupStatus(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """``failure`` is the latest attempt if it failed, and ``verified`` is the latest trial restore."""

    target: str = ""
    last: CompletedBackup | None = None
    failure: Attempt | None = None
    verified: Attempt | None = None
    archive: ArchiveStatus | None = None
    watch: ChangeWatch | None = None


def read_backup_status(volume: PersistentVolume) -> VolumeBackupStatus:
    """Return the volume's backup status. A missing or damaged annotation means that there is no backup."""
    try:
        return msgspec.json.decode(volume.metadata.annotations.get(BACKUP_STATUS, "{}"), type=VolumeBackupStatus)
    except msgspec.DecodeError:
        return VolumeBackupStatus()


def with_backup(status: VolumeBackupStatus, backup: CompletedBackup) -> VolumeBackupStatus:
    return msgspec.structs.replace(status, last=backup, failure=None)


def with_failure(status: VolumeBackupStatus, now: dt.datetime, error: str) -> VolumeBackupStatus:
    return msgspec.structs.replace(status, failure=_counted(status.failure, Attempt(at=now, error=error)))


def with_verification(status: VolumeBackupStatus, trial: Attempt) -> VolumeBackupStatus:
    return msgspec.structs.replace(status, verified=_counted(status.verified, trial))


def awaits_trial(last: CompletedBackup, verified: Attempt | None) -> bool:
    """Return whether a database changed during the backup, and no trial restore has checked it yet."""
    return last.has_changed_database and (verified is None or verified.last_backup != last.id)


def describe_doubt(status: VolumeBackupStatus) -> str:
    """Return what to append to any mention of the last backup, or "" if nothing speaks against it."""
    if status.last is None:
        return ""
    if status.verified is not None and status.verified.error:
        return ", but the trial restore FAILED"
    return ", but may be inconsistent" if status.last.may_be_inconsistent else ""


def _counted(previous: Attempt | None, attempt: Attempt) -> Attempt:
    failures = (previous.failures if previous else 0) + 1 if attempt.error else 0
    return msgspec.structs.replace(attempt, error=attempt.error[:_ERROR_CHARS_MAX], failures=failures)
