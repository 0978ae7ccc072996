"""The restic repository in the backup target that holds the cluster state.

Each backup in it is one file, the same encrypted archive that `backup create` writes. It is tagged with the fingerprint
of the cluster's first CA, in place of a volume's UID. Further tiny snapshots hold the owner records (ownership.py).
"""

from __future__ import annotations

import datetime as dt
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from orchestr8.backup.manager import BackupManager
from orchestr8.backup.ownership import OwnerRecord, parse_record
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.backup.restic.address import (
    CLUSTER_REPOSITORY,
    REQUIRED_KEYS,
    home_directory_hint,
    parse_address,
    repository_password,
)
from orchestr8.backup.restic.messages import BackupRecord, Repository
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.runner import Restic, open_restic
from orchestr8.errors import BadField, Cause, Conflict

STATE_FILE = "cluster.o8b"
_OWNER = "owner"
_OWNER_RECORD_TIME = dt.datetime(2000, 1, 1, tzinfo=dt.UTC)  # so that restic's `latest` is always a backup


def cluster_repository(address: str, credentials: dict[str, str], key: RecoveryKey) -> Repository:
    password = repository_password(key.secret, CLUSTER_REPOSITORY)
    return Repository(address=address, path=CLUSTER_REPOSITORY, password=password, credentials=credentials)


def require_credentials(address: str, credentials: dict[str, str], fix: str) -> None:
    """Raise BadRequest if the address is not valid or a key that it needs is missing."""
    required = REQUIRED_KEYS[parse_address(address).scheme]
    if missing := [name for name in required if not credentials.get(name, "").strip()]:
        message = f"the backup target needs {' and '.join(missing)}: {fix}"
        raise BadField(message, f"credentials.{missing[0]}", "This kind of target needs a value here.")


@asynccontextmanager
async def open_own_repository(
    keeper: BackupManager, repository: Repository
) -> AsyncIterator[tuple[Restic, list[BackupRecord]]]:
    """Yield the repository, which is created if necessary, and its backups. Raises Conflict if it is not ours."""
    target = parse_address(repository.address)
    if target.scheme == "file" and not await trio.to_thread.run_sync(
        os.access, target.path, os.W_OK, abandon_on_cancel=True
    ):
        raise BadField(
            f"master {keeper.me} cannot write to {target.path}: mount it there and give it to the user orchestr8. "
            f"Under systemd, also add ReadWritePaths={target.path} to [Service] with `systemctl edit orchestr8-master` "
            "and restart the master",
            "path",
        )
    async with open_restic(repository, keeper.directory.path / ".restic") as restic:
        try:
            await restic.ensure_repository()
        except ResticFailed as error:
            hint = home_directory_hint(repository.address) if "permission denied" in error.message else ""
            raise ResticFailed(f"{error.message}{hint}") from error
        backups = await restic.list_backups()
        if all(each.volume_uid in keeper.clusters for each in backups):
            yield restic, backups
            return
    message = "the target holds the backups of another cluster: choose another directory or prefix"
    raise Conflict(message, (Cause("path", message),))


async def read_owner_records(restic: Restic) -> list[OwnerRecord]:
    return [record for each in await restic.list_snapshots() if (record := parse_record(each.tag(_OWNER)))]


async def add_owner_record(restic: Restic, record: OwnerRecord) -> None:
    directory = restic.private_directory / _OWNER
    try:
        await trio.Path(directory).mkdir(exist_ok=True)
        await trio.Path(directory, _OWNER).write_text(f"{record}\n")
    except OSError as error:
        raise ResticFailed(f"cannot record the owner of the backup target: {error}") from error
    await restic.save_snapshot(directory, _OWNER_RECORD_TIME, f"{_OWNER}={record}")


async def upload_state(keeper: BackupManager, restic: Restic) -> None:
    """Upload the current state. An older archive is never uploaded, so the latest upload is also the newest state."""
    async with keeper.temporary_backup() as file:
        await trio.to_thread.run_sync(Path.rename, file, file.with_name(STATE_FILE))
        await restic.back_up(file.parent, volume_uid=keeper.clusters[0], is_trusted=True)
