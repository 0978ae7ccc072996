"""The description of deleted or replaced volume data in a node's trash. Pure.

Entries are stored on the node and sent to the masters, so add fields but never change existing ones.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.storage.backup_status import describe_doubt, read_backup_status
from orchestr8.api.storage.layout import VolumeLayout, layout_of
from orchestr8.api.storage.volume import NAMESPACE_UID, PersistentVolume

DELETED, REPLACED, MOVED = "deleted", "replaced", "moved"
SUPERSEDED = "superseded"  # replaced while its node was down, so it may have writes that the replacement lacks


class TrashOrigin(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The volume that data belonged to, and the ``reason`` why it left: one of the above, or volume.DISCARDED.

    Earlier releases record no ``namespace_uid``.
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


class TrashEntry(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    id: str
    origin: TrashOrigin
    trashed_at: dt.datetime


def origin_of(volume: PersistentVolume, reason: str) -> TrashOrigin:
    claim, backups = volume.spec.claim_ref, read_backup_status(volume)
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
    )
