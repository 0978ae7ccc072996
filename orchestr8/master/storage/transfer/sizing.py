"""Give the destination of a restore or move a size that holds the data, if the claim grows by itself."""

from __future__ import annotations

import msgspec

from orchestr8.api.machinery import quantity
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.trash_messages import data_uids
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import BadRequest
from orchestr8.master.storage.access.streams import read_usage
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.provisioning.volume_growth import SizeLimits
from orchestr8.master.storage.transfer.placement import Destination
from orchestr8.master.volume_rules.matching import with_class
from orchestr8.rpc.methods import StreamOpener
from orchestr8.store.view import View


def sized_for_data(view: View, volume: PersistentVolume, to: Destination, data_bytes: int) -> Destination:
    """Return the destination with room for the data and a quarter more. Raises BadRequest if a limit forbids that."""
    reference, size_bytes = volume.spec.claim_ref, to.layout.size_bytes
    stored = view.get(PersistentVolumeClaim, reference.namespace or "", reference.name or "") if reference else None
    if stored is None or not to.layout.fs_type or data_bytes + data_bytes // 4 <= size_bytes:
        return to
    claim = stored if layout_of(volume).fs_type else growth.with_growth(stored)
    if not growth.grows(claim):
        return to
    class_name = to.storage_class.metadata.name if to.storage_class is not None else storage.class_of(claim)
    others = [each for each in view.list(PersistentVolume) if each.metadata.name != volume.metadata.name]
    limits = SizeLimits(
        view, stored, with_class(claim, class_name or storage.DISK_CLASS), to.layout.fs_type, (to.node,), others
    )
    if data_bytes > size_bytes and (obstacle := limits.obstacle(data_bytes)) is not None:
        needed = quantity.format_bytes(growth.round_size(data_bytes))
        raise BadRequest(
            f'the data needs about {needed}, but "{claim.metadata.name}" cannot grow that far: {obstacle.cause}. '
            f"To fix this: {obstacle.remedy}"
        )
    size_bytes = limits.largest(max(size_bytes, data_bytes), growth.round_size(data_bytes + data_bytes // 4))
    return msgspec.structs.replace(to, layout=msgspec.structs.replace(to.layout, size_bytes=size_bytes))


def sized_for_backup(view: View, volume: PersistentVolume, to: Destination, backup: BackupRecord) -> Destination:
    """Like ``sized_for_data``. Earlier releases do not record the holes of sparse files, so it may need less."""
    try:
        return sized_for_data(view, volume, to, backup.size_bytes - backup.hole_bytes)
    except BadRequest:
        if backup.volume_uid in data_uids(volume) and not backup.is_live_copy:  # this file system has held the data
            return to
        raise


async def sized_for_move(view: View, sessions: StreamOpener, bound: BoundClaim, to: Destination) -> Destination:
    """Like ``sized_for_data``, for a directory that becomes a file system, because it may exceed its claim."""
    if layout_of(bound.volume).fs_type or not to.layout.fs_type:
        return to
    used = await read_usage(sessions, bound.node.metadata.name)
    return sized_for_data(view, bound.volume, to, used.get(bound.volume.metadata.name, 0))
