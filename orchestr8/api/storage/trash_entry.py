"""The description of deleted or replaced volume data in a node's trash. Pure.

Entries are stored on the node and sent to the masters, so add fields but never change existing ones.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.events import PurgedData
from orchestr8.api.storage.backup_status import BACKUP_STATUS, VolumeBackupStatus, describe_doubt, read_backup_status
from orchestr8.api.storage.layout import VolumeLayout, layout_of
from orchestr8.api.storage.replication import REPLICATION_FEATURE, was_replicated
from orchestr8.api.storage.volume import NAMESPACE_UID, PersistentVolume

TRASH_PREFIX = "trash-"  # of the ID of an entry
DELETED, REPLACED, MOVED = "deleted", "replaced", "moved"
SUPERSEDED = "superseded"  # replaced while its node was down, so it may have writes that the replacement lacks
UNDELETED_FROM = "orchestr8.io/undeleted-from"  # volume annotation: the UID of the deleted volume whose data it has
UNDELETED_BEFORE = "orchestr8.io/undeleted-before"  # volume annotation: that volume's own predecessors
_EARLIER_UIDS_MAX = 16


class TrashOrigin(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The volume that data belonged to, and the ``reason`` why it left: one of the above, or volume.DISCARDED.

    A volume that returns from the trash inherits ``earlier_uids`` and ``backups``. Earlier releases record neither
    these, nor ``namespace_uid``, nor whether the volume ``was_replicated``.
    """

    volume: str
    reason: str
    uid: str = ""
    namespace: str = ""
    namespace_uid: str = ""
    claim: str = ""
    claim_uid: str = ""
    layout: VolumeLayout = VolumeLayout()
    last_backup_at: dt.datetime | None = None
    backup_doubt: str = ""  # completes a sentence about that backup
    earlier_uids: tuple[str, ...] = ()
    backups: VolumeBackupStatus | None = None
    was_replicated: bool = False


class TrashEntry(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    id: str
    origin: TrashOrigin
    trashed_at: dt.datetime
    ordered_at: dt.datetime | None = None  # set if an earlier entry has a later date

    @property
    def order(self) -> dt.datetime:
        return self.ordered_at or self.trashed_at


def purged_entry(entry_id: str, origin: TrashOrigin) -> PurgedData:
    return PurgedData("trash", entry_id, origin.namespace, origin.claim)


def earlier_uids(volume: PersistentVolume) -> tuple[str, ...]:
    """Return the UIDs of the deleted volumes that had this volume's data, newest first."""
    annotations = volume.metadata.annotations
    return tuple(f"{annotations.get(UNDELETED_FROM, '')} {annotations.get(UNDELETED_BEFORE, '')}".split())


def inherited_annotations(origin: TrashOrigin) -> dict[str, str]:
    """Return the annotations by which a volume that returns from the trash knows its backups."""
    backups = msgspec.json.encode(origin.backups).decode() if origin.backups is not None else ""
    annotations = {UNDELETED_FROM: origin.uid, UNDELETED_BEFORE: " ".join(origin.earlier_uids), BACKUP_STATUS: backups}
    return {key: value for key, value in annotations.items() if value}


def regains_replication(origin: TrashOrigin, node: Node) -> bool:
    """Return whether deleted data gets its second copy back. Without DRBD on its node, no pod could use it then."""
    return origin.reason == DELETED and origin.was_replicated and REPLICATION_FEATURE in node.status.declared_features


def origin_of(volume: PersistentVolume, reason: str) -> TrashOrigin:
    claim, backups = volume.spec.claim_ref, read_backup_status(volume)
    is_sound = backups.last is not None and not backups.last.changed and not describe_doubt(backups)
    return TrashOrigin(
        volume=volume.metadata.name,
        reason=reason,
        uid=volume.metadata.uid,
        namespace=claim.namespace or "" if claim is not None else "",
        namespace_uid=volume.metadata.annotations.get(NAMESPACE_UID, ""),
        claim=claim.name or "" if claim is not None else "",
        claim_uid=claim.uid or "" if claim is not None else "",
        layout=layout_of(volume),
        last_backup_at=backups.last.at if backups.last is not None else None,
        backup_doubt=describe_doubt(backups),
        earlier_uids=earlier_uids(volume)[:_EARLIER_UIDS_MAX],
        backups=VolumeBackupStatus(target=backups.target, last=backups.last) if is_sound else None,
        was_replicated=was_replicated(volume),
    )
