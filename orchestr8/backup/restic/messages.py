"""The backup streams that workers serve to masters.

A node reports progress at least every ten seconds. A failure is the stream's error, and closing the stream stops the
work. ``backup.list`` returns only complete backups, oldest first. ``backup.check`` also checks that the repository
has their data.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated, Generic, NamedTuple, TypeVar

import msgspec

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.nas import NfsExport
from orchestr8.rpc.methods import RpcStream
from orchestr8.rpc.methods.volumes import ReplaceRequest
from orchestr8.rpc.service import MASTERS

T = TypeVar("T")

SEGMENT_BYTES = 16 << 20  # of PostgreSQL's WAL
CATALOG_FILE = r"\A(config|(keys|snapshots)/[0-9a-f]{64})\Z"
DATABASE_CHANGED = "SQLite"  # the reason in ``BackupRecord.changed`` for a database, WAL or journal


class Repository(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A restic repository at ``path`` below the target ``address``. ``credentials`` is the target's Secret."""

    address: str
    path: str
    password: str
    credentials: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"Repository({self.address!r}, {self.path!r})"


class WalBase(msgspec.Struct, frozen=True):
    """A snapshot of a running PostgreSQL: when that server had started, and the end of its WAL."""

    run: int
    position: int


class WalReplay(msgspec.Struct, frozen=True):
    """The uploads that continue a base backup up to ``position``. Commits after ``until`` are left out."""

    uploads: tuple[str, ...]
    position: int
    until: dt.datetime | None


class BackupRecord(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A complete backup. ``id`` is restic's short snapshot ID.

    ``changed`` names the files that were rewritten during a live copy, and ``corrupt`` the databases that failed a
    trial restore. ``left_out`` names what a restore cannot bring back.

    For a restore to a point in time, the leader adds a ``replay``.
    """

    id: str
    at: dt.datetime
    volume_uid: str = ""
    size_bytes: int = 0
    hole_bytes: int = 0  # the part of the size that a restore of sparse files does not allocate
    is_live_copy: bool = False
    is_manual: bool = False
    is_continuous: bool = False
    is_database: bool = False  # ``changed`` names every file that was written
    changed: FileNotes = FileNotes()
    corrupt: FileNotes = FileNotes()
    left_out: FileNotes = FileNotes()
    base: WalBase | None = None
    replay: WalReplay | None = None

    @property
    def has_changed_database(self) -> bool:
        return any(each.reason == DATABASE_CHANGED for each in self.changed.examples)


class CreatedBackup(BackupRecord, frozen=True, kw_only=True):
    """``mode_obstacle`` says why the server's backup mode was not used. It is None unless the worker has tried it."""

    mode_obstacle: str | None = None


class TrialReport(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The SQLite databases that a trial restore found, and the files that it could not restore."""

    sound_count: int = 0
    has_sound_copies: bool = False  # a sound database is named after each corrupt one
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


class DatabaseServer(msgspec.Struct, frozen=True, rename="camel"):
    """The only pod that can write to a managed database's volume, and its name for that volume."""

    pod_uid: str
    volume: str


class BackupMode(msgspec.Struct, frozen=True, rename="camel"):
    """Where and how a database's server copies its data. See applications/databases/backup_mode.py."""

    pod_uid: str
    container: str
    script: str
    directories: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    programs: tuple[str, ...]


class BackupRequest(ListRequest, frozen=True, kw_only=True):
    """A volume is on the node's disk, on ``export``, or a CSI volume that the pod ``mounted_by`` has mounted.

    No file of a volume that ``is_database`` may change during the copy. ``server`` runs on this node. With
    ``mode``, its own copy is saved instead of the volume's files, if it can make one.
    """

    name: str
    volume_uid: str
    is_manual: bool = False
    export: NfsExport | None = None
    mounted_by: str = ""
    is_database: bool = False
    server: DatabaseServer | None = None
    mode: BackupMode | None = None


class PruneRequest(ListRequest, frozen=True, kw_only=True):
    """Applies ``keep`` to the backups of one volume. The backups of earlier volumes of the claim are left alone.

    ``keep`` was computed when the backup ``newest`` was the last one. A manual backup may have finished since then.
    """

    volume_uid: str
    keep: Retention
    newest: str = ""


class VerifyRequest(ListRequest, frozen=True, kw_only=True):
    """A corrupt database fails the request, unless the claim's backup command has left a sound copy to replace it."""

    backup: BackupRecord
    has_backup_command: bool = False


class RestoreRequest(ReplaceRequest, frozen=True, kw_only=True):
    repository: Repository
    backup: BackupRecord


class RefillRequest(ListRequest, frozen=True, kw_only=True):
    """Restores the files of the CSI volume ``name``, which the pod ``mounted_by`` has mounted."""

    name: str
    mounted_by: str
    backup: BackupRecord


class CatalogRequest(msgspec.Struct, frozen=True, kw_only=True):
    target: str  # the directory of a file:// target
    repository: str  # a path below it


class CatalogPage(msgspec.Struct, frozen=True, kw_only=True):
    """Files by their path in the repository. An empty page ends the stream."""

    files: dict[Annotated[str, msgspec.Meta(pattern=CATALOG_FILE)], bytes]


class ResticProgress(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A message of a stream that runs restic. It reports progress if ``total`` is set, which is 0 while unknown."""

    bytes: int | None = None
    total: int | None = None


class ResticResponse(ResticProgress, Generic[T], frozen=True):
    result: T | None = None


class RestoreUpdate(ResticProgress, frozen=True):
    """After ``staged`` or ``mounted``, the node waits for a RestoreConsent."""

    staged: bool = False
    mounted: bool = False
    left_out: FileNotes | None = None


class RestoreConsent(msgspec.Struct, frozen=True, omit_defaults=True):
    commit: bool = False  # the pods have stopped, so the staged data may replace the volume's data
    locked: bool = False  # the mounted volume is locked, so it may be refilled


class ServerRun(NamedTuple):
    """The Unix seconds in which one server process wrote this data. It may have written more, unless it has stopped."""

    start: int
    end: int
    has_stopped: bool = False


class WalUpload(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One restic snapshot, with the WAL from the segment ``first`` to the byte ``position``.

    ``parent`` has the previous segments. ``replaces`` names an upload whose whole content is also in this one.
    """

    id: str = ""
    at: dt.datetime
    parent: str
    first: int
    position: int
    runs: tuple[ServerRun, ...]
    replaces: str = ""


class WalUploadRequest(msgspec.Struct, frozen=True):
    """``repository`` is that of the volume's backups. Without one, the server stops keeping WAL for the archive.

    If the server ``is_stopping``, the node first waits briefly for that, so that one upload has the end of its WAL.
    """

    volume: str
    repository: Repository | None
    is_stopping: bool = False


class WalState(msgspec.Struct, frozen=True, kw_only=True):
    """``epoch`` changes when the archive needs a new base backup, and is empty if the server does not archive.

    ``head`` is the upload that has the volume's newest WAL. While there is a backlog, ``behind_since`` is set instead.
    """

    epoch: str = ""
    head: str = ""
    behind_since: dt.datetime | None = None
    has_lost_wal: bool = False


class WalPruneRequest(ListRequest, frozen=True, kw_only=True):
    uploads: list[str]


def wal_repository(backups: Repository) -> Repository:
    """The WAL has a repository of its own, so that pruning the backups never locks it."""
    return msgspec.structs.replace(backups, path=f"wal/{backups.path.removeprefix('volumes/')}")


def segment_of(position: int) -> int:
    """Return the number of the segment that has the last byte before a position."""
    return (position - 1) // SEGMENT_BYTES


BACKUP_CREATE = RpcStream[BackupRequest, None, ResticResponse[CreatedBackup]]("backup.create", MASTERS)
BACKUP_LIST = RpcStream[ListRequest, None, ResticResponse[list[BackupRecord]]]("backup.list", MASTERS)
# The keys of the result are the IDs of the deleted backups.
BACKUP_PRUNE = RpcStream[PruneRequest, None, ResticResponse[dict[str, None]]]("backup.prune", MASTERS)
BACKUP_CHECK = RpcStream[ListRequest, None, ResticResponse[list[BackupRecord]]]("backup.check", MASTERS)
BACKUP_VERIFY = RpcStream[VerifyRequest, None, ResticResponse[TrialReport]]("backup.verify", MASTERS)
BACKUP_RESTORE = RpcStream[RestoreRequest, RestoreConsent, RestoreUpdate]("backup.restore", MASTERS)
BACKUP_REFILL = RpcStream[RefillRequest, RestoreConsent, RestoreUpdate]("backup.refill", MASTERS)
BACKUP_CATALOG = RpcStream[CatalogRequest, None, CatalogPage]("backup.catalog", MASTERS)
WAL_UPLOAD = RpcStream[WalUploadRequest, None, ResticResponse[WalState]]("wal.upload", MASTERS)
WAL_PRUNE = RpcStream[WalPruneRequest, None, ResticResponse[int]]("wal.prune", MASTERS)
WAL_LIST = RpcStream[ListRequest, None, list[WalUpload]]("wal.list", MASTERS)  # an empty page ends the stream
