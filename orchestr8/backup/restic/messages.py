"""Parameters and results of a node's backup streams. Pure.

    backup.create   BackupRequest   -> progress..., {result: BackupRecord}
    backup.list     ListRequest     -> {result: [BackupRecord]}, complete backups only, oldest first
    backup.prune    PruneRequest    -> progress..., {result: {}}
    backup.verify   VerifyRequest   -> progress..., {result: TrialReport}, which earlier releases leave empty
    backup.restore  RestoreRequest  -> progress..., then the steps of ``VolumeReplacer.replacing``
    backup.refill   RefillRequest   -> {mounted}; after the master's {locked}: progress..., {}

The last message of a restore or refill has ``leftOut``, a FileNotes, unless the node runs an earlier release.

Progress is ``{bytes, total}``, sent at least every ten seconds. A failure is the stream's error, and closing the stream
stops the work. Structs are sent with ``msgspec.to_builtins``.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.transfer_messages import ReplaceRequest

DATABASE_CHANGED = "SQLite"  # the reason in ``BackupRecord.changed`` for a database, WAL or journal


class Repository(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A restic repository at ``path`` below the target ``address``. ``credentials`` is the target's Secret."""

    address: str
    path: str
    password: str
    credentials: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"Repository({self.address!r}, {self.path!r})"


class BackupRecord(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A complete backup. ``id`` is restic's short snapshot ID.

    ``changed`` names the files that were rewritten during a live copy, and ``corrupt`` the databases that failed a
    trial restore. ``left_out`` names what a restore cannot bring back.
    """

    id: str
    at: dt.datetime
    volume_uid: str = ""
    size_bytes: int = 0
    hole_bytes: int = 0  # the part of the size that a restore of sparse files does not allocate
    is_live_copy: bool = False
    is_manual: bool = False
    changed: FileNotes = FileNotes()
    corrupt: FileNotes = FileNotes()
    left_out: FileNotes = FileNotes()

    @property
    def has_changed_database(self) -> bool:
        return any(each.reason == DATABASE_CHANGED for each in self.changed.examples)


class TrialReport(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The SQLite databases that a trial restore found, and the files that it could not restore."""

    sound_count: int = 0
    corrupt: FileNotes = FileNotes()
    unchecked: FileNotes = FileNotes()
    left_out: FileNotes = FileNotes()


class Retention(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """How many backups to keep, with the meaning of restic's --keep-* options."""

    last: int = 3
    hourly: int = 0
    daily: int = 7
    weekly: int = 4
    monthly: int = 6
    yearly: int = 0


class ListRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    repository: Repository


class BackupRequest(ListRequest, frozen=True, kw_only=True):
    """A volume is on the node's disk, on ``export``, or a CSI volume that the pod ``mounted_by`` has mounted."""

    name: str
    volume_uid: str
    is_manual: bool = False
    export: NfsExport | None = None
    mounted_by: str = ""


class PruneRequest(ListRequest, frozen=True, kw_only=True):
    """Applies ``keep`` to the backups of one volume. The backups of earlier volumes of the claim are left alone."""

    volume_uid: str
    keep: Retention


class VerifyRequest(ListRequest, frozen=True, kw_only=True):
    """A corrupt database fails the request, unless the claim's backup command has left a sound copy to replace it.

    Without ``may_stream``, a node of an earlier release fails if the backup is larger than its spare space.
    """

    backup: BackupRecord
    has_backup_command: bool = False
    may_stream: bool = True


class RestoreRequest(ReplaceRequest, frozen=True, kw_only=True):
    repository: Repository
    backup: BackupRecord


class RefillRequest(ListRequest, frozen=True, kw_only=True):
    """Restores the files of the CSI volume ``name``, which the pod ``mounted_by`` has mounted."""

    name: str
    mounted_by: str
    backup: BackupRecord
