"""Writes the status of volumes' backups."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

import msgspec

from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.backup_status import BACKUP_STATUS, VolumeBackupStatus
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.master.volume_rules.volume_backups import status_in
from orchestr8.store.view import View

StatusUpdate = Callable[[VolumeBackupStatus], VolumeBackupStatus]


async def record_statuses(
    deps: FeatureDeps, address: str, updates: Iterable[tuple[PersistentVolume, StatusUpdate]]
) -> None:
    """Update the statuses in one transaction, unless a volume or the target at ``address`` has been replaced."""
    await propose_steps(deps, *(partial(_step, address, volume, update) for volume, update in updates))


def _step(address: str, seen: PersistentVolume, update: StatusUpdate, view: View) -> TransactionStep | None:
    volume, target = view.get(PersistentVolume, "", seen.metadata.name), read_target(view)
    if not volume or volume.metadata.uid != seen.metadata.uid or not target or target.address != address:
        return None
    text = msgspec.json.encode(update(status_in(target, volume))).decode()
    if text == volume.metadata.annotations.get(BACKUP_STATUS):
        return None
    changed = with_metadata(volume, annotations={**volume.metadata.annotations, BACKUP_STATUS: text})
    return TransactionStep((unchanged(volume),), (put(changed),))
