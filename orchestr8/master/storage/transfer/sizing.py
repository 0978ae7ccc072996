"""Check that the data of a restore or move fits, and give a growing claim a size that holds it."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import quantity
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.trash_messages import data_uids
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import BadRequest
from orchestr8.master.storage.access.streams import read_usage
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.provisioning.volume_growth import SizeLimits
from orchestr8.master.storage.transfer.placement import Destination, claim_of, will_be_replicated, will_grow
from orchestr8.master.volume_rules import space as volume_space
from orchestr8.master.volume_rules.matching import with_class
from orchestr8.rpc.methods import StreamOpener
from orchestr8.store.view import View
from orchestr8.util.sizes import format_size


def sized_for_data(view: View, volume: PersistentVolume, to: Destination, data_bytes: int) -> Destination:
    """Return the destination with room for the data and a quarter more. Raises BadRequest if the data cannot fit."""
    stored, size_bytes = claim_of(view, volume), to.layout.size_bytes
    if stored is None or not to.layout.fs_type:
        return to
    if _is_thin(volume, to):
        _check_spare(to.node, data_bytes)
    if data_bytes + data_bytes // 4 <= size_bytes or not will_grow(view, volume):
        return to
    claim = growth.with_growth(stored)
    class_name = to.storage_class.metadata.name if to.storage_class is not None else storage.class_of(claim)
    others = [each for each in view.list(PersistentVolume) if each.metadata.name != volume.metadata.name]
    sized, is_replicated = with_class(claim, class_name or storage.DISK_CLASS), _is_replicated(volume, to)
    limits = SizeLimits(view, stored, sized, to.layout.fs_type, (to.node,), others, is_replicated=is_replicated)
    if data_bytes > size_bytes and (obstacle := limits.obstacle(data_bytes)) is not None:
        needed = quantity.format_bytes(growth.round_size(data_bytes))
        raise BadRequest(
            f'the data needs about {needed}, but "{claim.metadata.name}" cannot grow that far: {obstacle.cause}. '
            f"To fix this: {obstacle.remedy}"
        )
    size_bytes = limits.largest(max(size_bytes, data_bytes), growth.round_size(data_bytes + data_bytes // 4))
    return msgspec.structs.replace(to, layout=msgspec.structs.replace(to.layout, size_bytes=size_bytes))


def _check_spare(node: Node, data_bytes: int) -> None:
    if not volume_space.has_spare(node, data_bytes):
        needed, spare = format_size(data_bytes), format_size(growth.spare_disk_bytes(node) or 0)
        raise BadRequest(
            f"the data needs about {needed}, but node {node.metadata.name} can spare only {spare}: choose another "
            "node with --to, or free space (see `orchestr8 volume list --deleted`)"
        )


def _is_replicated(volume: PersistentVolume, to: Destination) -> bool:
    return to.replicates or will_be_replicated(volume, to.storage_class)


def _is_thin(volume: PersistentVolume, to: Destination) -> bool:
    return volume_space.is_thin(to.layout, to.node.status.declared_features) and not _is_replicated(volume, to)


def sized_for_backup(view: View, volume: PersistentVolume, to: Destination, backup: BackupRecord) -> Destination:
    """Like ``sized_for_data``. Earlier releases do not record the holes of sparse files, so it may need less."""
    data_bytes = backup.size_bytes - backup.hole_bytes
    try:
        return sized_for_data(view, volume, to, data_bytes)
    except BadRequest:
        if backup.volume_uid in data_uids(volume) and not backup.is_live_copy:  # this file system has held the data
            sized_for_data(view, volume, to, min(data_bytes, to.layout.size_bytes))  # it must still fit on the disk
            return to
        raise


async def sized_for_move(
    view: View,
    sessions: StreamOpener,
    bound: BoundClaim,
    to: Destination,
    companions: Sequence[tuple[BoundClaim, Destination]],
) -> Destination:
    """Like ``sized_for_data``, for the data that the volume has now. That of its companions must fit beside it."""
    thin = [each.volume for each, there in ((bound, to), *companions) if _is_thin(each.volume, there)]
    has_size = bool(layout_of(bound.volume).fs_type) and not growth.grows_on_node(bound.volume)
    if not thin and (has_size or not to.layout.fs_type):
        return to
    used = await read_usage(sessions, bound.node.metadata.name)
    _check_spare(to.node, sum(used.get(each.metadata.name, 0) for each in thin))
    return to if has_size else sized_for_data(view, bound.volume, to, used.get(bound.volume.metadata.name, 0))
