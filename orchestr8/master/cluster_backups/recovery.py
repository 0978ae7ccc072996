"""Fetches the cluster state from a backup target, and prepares it for a cluster whose hosts are lost."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Sequence
from pathlib import Path

import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.volume import RESTORE_PENDING, PersistentVolume, is_locally_provisioned
from orchestr8.backup import archive, schedule
from orchestr8.backup.cluster_repository import STATE_FILE
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.backup.restic.address import home_directory_hint
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.runner import open_restic
from orchestr8.errors import CorruptState, NotFound, Orchestr8Error, from_code
from orchestr8.master.volume_rules.backup_target import TARGET_KEY, read_target, target_writes
from orchestr8.store.command import Key, Put, Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.util.names import NameGenerator


async def fetch_newest(
    repository: Repository,
    keys: Sequence[RecoveryKey],
    directory: Path,
    now: dt.datetime,
    warn: Callable[[str], None],
) -> Path:
    """Download the newest archive that passes verification into ``directory``."""
    file = directory / STATE_FILE
    async with open_restic(repository, directory) as restic:
        backups = await restic.list_backups()
        backups.reverse()
        for backup in sorted(backups, key=lambda each: schedule.is_future_dated(each.at, now)):
            try:
                await restic.dump(backup.id, STATE_FILE, file)
                await trio.to_thread.run_sync(archive.verify, file, keys)
            except Orchestr8Error as error:
                warn(f"skipping the backup of {backup.at:%Y-%m-%d %H:%M:%S} UTC for an older one: {error.message}")
            else:
                return file
    if not backups:
        raise NotFound(f"the target holds no cluster state: check its address{home_directory_hint(repository.address)}")
    raise CorruptState(f"none of the {len(backups)} backups in the target can be read; nothing was changed")


def adopt_target(
    state: State, address: str, credentials: dict[str, str], names: NameGenerator, now: dt.datetime
) -> None:
    """Point the state at the target that it came from, whose address and keys may have changed since the backup."""
    view = state.view()
    target = read_target(view)
    secret = view.get(Secret, TARGET_KEY.namespace, target.secret) if target else None
    stored = {name: value.decode(errors="replace") for name, value in secret.data.items()} if secret else {}
    if target is None or target.address != address or stored != credentials:
        _apply(state, target_writes(view, address, credentials or "", names, now))


def request_volume_restores(state: State) -> None:
    """Ask the leader to restore every volume that we provision."""
    for volume in state.view().list(PersistentVolume):
        if is_locally_provisioned(volume):
            annotations = {**volume.metadata.annotations, RESTORE_PENDING: "latest"}
            marked = with_metadata(volume, annotations=annotations)
            _apply(state, (Put(Key(volume.kind, "", volume.metadata.name), codec.encode(marked)),))


def _apply(state: State, writes: tuple[Put, ...]) -> None:
    (result,) = state.apply(encode_batch([Txn("", (), writes)]))
    if result.error:
        raise from_code(result.error, result.message)
