"""The streams through which masters manage a worker's volumes, snapshots and trash.

The caller must lock a volume and stop its pods before the data is replaced. Replaced data goes to the trash. Requests
that grow or clone a volume, or that concern snapshots, may be repeated safely.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.storage.file_notes import ArchiveNotes, FileNotes
from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.api.storage.trash_messages import TrashListRequest, TrashListResponse, TrashPurgeRequest
from orchestr8.rpc.methods import Empty, RpcStream
from orchestr8.rpc.service import MASTERS

USAGE_PAGE_NAMES = 1_000

PERIODIC_PREFIX = "periodic-"  # of the snapshots that a node takes by itself while a volume changes
SCOPE = "scope"  # key in the note of a restore point: whose point it is, such as app/shop
RESTORES = "restores"  # key in the note of the point that undoes a rollback: what that rollback restores


class ReplaceRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The volume to replace."""

    name: str
    layout: VolumeLayout = VolumeLayout()
    origin: TrashOrigin | None = None  # labels the present data in the trash
    data_is_missing: bool = False  # if set, pods need not be stopped first


class ReadRequest(ReplaceRequest, frozen=True, kw_only=True):
    version: str = ""  # the ID of a snapshot or trash entry to read instead of the present data
    with_notes: bool = False  # asks for ArchiveNotes after the last chunk


class WriteResult(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    bytes: int  # the size of the archive
    left_out: FileNotes = FileNotes()  # the files that the volume did not receive


class UndeleteRequest(ReplaceRequest, frozen=True, kw_only=True):
    entry: str  # the ID of a trash entry on the same node


class RebaseRequest(msgspec.Struct, frozen=True):
    """Prepare to restore a trash ``entry`` so that it shares its unchanged blocks with the volume's present data."""

    volume: str
    entry: str


class UsageRequest(msgspec.Struct, frozen=True):
    export: NfsExport | None = None
    after: str = ""  # the node reports the next USAGE_PAGE_NAMES volumes by name


class VolumeSpaceUse(msgspec.Struct, frozen=True, rename="camel"):
    """``snapshot_bytes`` is what the file system holds besides its files, and ``allocated_bytes`` the disk space."""

    file_bytes: int
    snapshot_bytes: int = 0
    allocated_bytes: int | None = None


class TrashSpace(msgspec.Struct, frozen=True, rename="camel"):
    volume: str
    namespace_uid: str
    claim: str
    allocated_bytes: int


class SpaceReport(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The use of a node's disk or an export. It is sent in pages, and the sizes of files may be some minutes old."""

    volumes: dict[str, VolumeSpaceUse] = {}
    trash: list[TrashSpace] = []
    free_bytes: int | None = None
    more: bool = False


class SpaceQuery(msgspec.Struct, frozen=True):
    export: NfsExport | None = None


class UploadEnd(msgspec.Struct, frozen=True):
    end: bool = True


class ExportAccess(msgspec.Struct, frozen=True, rename="camel"):
    has_root_access: bool


class GrowRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    name: str
    layout: VolumeLayout


class CloneRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Create the volume ``name``, unless it exists, from a snapshot of ``source`` or, without one, its current data."""

    name: str
    layout: VolumeLayout
    source: str
    snapshot: str = ""


class SnapshotReference(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A snapshot, by its ID (a DNS label) and the volume that it was taken of, which may be in the trash."""

    volume: str
    id: str

    @property
    def is_periodic(self) -> bool:
        return self.id.startswith(PERIODIC_PREFIX)


class SnapshotRequest(SnapshotReference, frozen=True, kw_only=True):
    automatic: bool = False  # the node deletes such snapshots when it needs room
    note: dict[str, str] = {}  # the node reads only SCOPE and RESTORES, and names the workload in events


class SnapshotGroup(msgspec.Struct, frozen=True):
    """The snapshots that one node takes of a restore point.

    The node sends a GroupProgress after each of four steps, and waits for a message before it starts the next one. It
    locks the volumes; syncs them; pauses their writers and takes the snapshots; and resumes them and stores the result.
    """

    snapshots: list[SnapshotRequest]


class GroupProgress(msgspec.Struct, frozen=True):
    taken: list[str] = []  # in the last message: the volumes that have their snapshot


class SnapshotInfo(SnapshotRequest, frozen=True, kw_only=True):
    created_at: dt.datetime
    ordered_at: dt.datetime | None = None  # set if an earlier snapshot has a later date

    @property
    def order(self) -> dt.datetime:
        return self.ordered_at or self.created_at


class TrimmedSnapshot(msgspec.Struct, frozen=True):
    """An automatic snapshot that the node has deleted, ``for_space`` or because the volume had too many."""

    snapshot: SnapshotInfo
    for_space: bool


class SnapshotQuery(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    volume: str = ""  # selects the snapshots of its current data, or all snapshots on the node if it is empty
    entry: str = ""  # selects those of a trash entry instead


class SnapshotListing(msgspec.Struct, frozen=True):
    snapshots: list[SnapshotInfo]  # oldest first


class ChangeSummary(msgspec.Struct, kw_only=True, rename="camel"):
    """Numbers of changed files, and some of their paths. They are lower bounds unless ``complete`` is set."""

    added: int = 0
    modified: int = 0
    deleted: int = 0
    examples: list[tuple[str, str]] = []
    complete: bool = True


VOLUME_USAGE = RpcStream[UsageRequest, None, dict[str, int]]("volume.usage", MASTERS)
VOLUME_SPACE = RpcStream[SpaceQuery, None, SpaceReport]("volume.space", MASTERS)
VOLUME_CREATE = RpcStream[ReplaceRequest, None, Empty]("volume.create", MASTERS)  # only on an NFS export
VOLUME_CHECK_EXPORT = RpcStream[NfsExport, None, ExportAccess]("volume.check_export", MASTERS)
VOLUME_READ = RpcStream[ReadRequest, None, bytes | ArchiveNotes]("volume.read", MASTERS)
VOLUME_WRITE = RpcStream[ReplaceRequest, bytes | UploadEnd, WriteResult]("volume.write", MASTERS)
VOLUME_UNDELETE = RpcStream[UndeleteRequest, None, Empty]("volume.undelete", MASTERS)
VOLUME_REMOVE = RpcStream[ReplaceRequest, None, Empty]("volume.remove", MASTERS)
VOLUME_GROW = RpcStream[GrowRequest, None, Empty]("volume.grow", MASTERS)
VOLUME_CLONE = RpcStream[CloneRequest, None, FileNotes]("volume.clone", MASTERS)  # responds with the files left out
VOLUME_REBASE = RpcStream[RebaseRequest, None, Empty]("volume.rebase", MASTERS)
SNAPSHOT_CREATE = RpcStream[SnapshotRequest, None, SnapshotInfo]("snapshot.create", MASTERS)
SNAPSHOT_CREATE_TOGETHER = RpcStream[SnapshotGroup, Empty, GroupProgress]("snapshot.create_together", MASTERS)
SNAPSHOT_LIST = RpcStream[SnapshotQuery, None, SnapshotListing]("snapshot.list", MASTERS)
SNAPSHOT_CHANGES = RpcStream[SnapshotReference, None, ChangeSummary]("snapshot.changes", MASTERS)
SNAPSHOT_DELETE = RpcStream[SnapshotReference, None, Empty]("snapshot.delete", MASTERS)
SNAPSHOT_ROLL_BACK = RpcStream[SnapshotReference, None, Empty]("snapshot.roll_back", MASTERS)
TRASH_LIST = RpcStream[TrashListRequest, None, TrashListResponse]("trash.list", MASTERS)
TRASH_PURGE = RpcStream[TrashPurgeRequest, None, Empty]("trash.purge", MASTERS)
TRASH_EXPIRE = RpcStream[TrashListRequest, None, Empty]("trash.expire", MASTERS)  # ages an export's entries once


class AnonymousQuery(msgspec.Struct, frozen=True):
    pod_uid: str
    container: str
    ignored: tuple[str, ...] = ()  # paths


class AnonymousVolume(msgspec.Struct, frozen=True):
    """A VOLUME without a mount. ``has_own_files`` means that it may have files that the image lacks."""

    path: str
    has_own_files: bool
    size_bytes: int


class KeepRequest(msgspec.Struct, frozen=True):
    """Keep an anonymous volume after its container is gone, until the claim has its files."""

    pod_uid: str
    container: str
    path: str
    claim_uid: str


CARRIED_FROM = "orchestr8.io/carried-from"  # on the claim of a KeepRequest: the UID of the pod
ANONYMOUS_LIST = RpcStream[AnonymousQuery, None, list[AnonymousVolume]]("anonymous_volume.list", MASTERS)
ANONYMOUS_KEEP = RpcStream[KeepRequest, None, Empty]("anonymous_volume.keep", MASTERS)
