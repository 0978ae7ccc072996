"""Where the backups go after `--replace-keys`, and where those from before remain. Pure.

A new password would not protect a restic repository, because its master key stays the same. Each new recovery key
therefore gets a directory of its own inside the target. The former directories are only read, for data that has no
backup in the new one yet, so the new key alone is always enough for a restore.
"""

from __future__ import annotations

import datetime as dt
import re

import msgspec

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import Object
from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import RESTORE_PENDING, PersistentVolume
from orchestr8.backup import key_sync, recovery_keys
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.backup.restic.address import repository_password
from orchestr8.backup.restic.messages import Repository
from orchestr8.store.view import View

FORMER_FIELD = "formerTargets"  # in the recovery key's Secret, newest first
FORMER_MAX = 4
_KEY_DIRECTORY = re.compile(r"/key-[0-9a-f]{8}\Z")


class FormerTarget(msgspec.Struct, frozen=True):
    """``key`` is the recovery key that the cluster used there, ``until`` its replacement."""

    address: str
    key: str
    until: dt.datetime


def address_for_key(address: str, key: RecoveryKey) -> str:
    """Return the directory of a replacement key. Those of successive keys lie side by side."""
    location, query = _split(address)
    return f"{location}/key-{key.id[:8]}{query}"


def is_key_directory(address: str) -> bool:
    return _KEY_DIRECTORY.search(address.partition("?")[0].rstrip("/")) is not None


def _split(address: str) -> tuple[str, str]:
    location, separator, query = address.partition("?")
    return _KEY_DIRECTORY.sub("", location.rstrip("/")), separator + query


def former_targets(view: View) -> list[FormerTarget]:
    secret = view.get(Secret, key_sync.NAMESPACE, key_sync.KEY_NAME)
    try:
        return msgspec.json.decode(secret.data.get(FORMER_FIELD, b"[]"), type=list[FormerTarget]) if secret else []
    except msgspec.DecodeError:
        return []


def former_repositories(view: View, current: Repository, subject: Object) -> list[Repository]:
    """Return the repositories before ``current`` that may have a volume's or an image's backups, newest first."""
    created_at, repositories = subject.metadata.creation_timestamp, []
    for each in former_targets(view):
        # The keys of another target are not for this server.
        is_beside = each.address != current.address and _split(each.address) == _split(current.address)
        if is_beside and (created_at is None or created_at <= each.until):
            password = repository_password(recovery_keys.parse(each.key).secret, current.path)
            repositories.append(msgspec.structs.replace(current, address=each.address, password=password))
    return repositories


def repository_in_use(view: View, current: Repository) -> Repository:
    """Return a claim's former repository while its volume waits to be restored from there, and otherwise ``current``.

    Such a volume is not backed up, so nothing writes to the former repository.
    """
    match current.path.split("/"):
        case ["volumes", namespace, name] if claim := view.get(PersistentVolumeClaim, namespace, name):
            volume = view.get(PersistentVolume, "", claim.spec.volume_name or "")
        case _:
            return current
    if volume is None or RESTORE_PENDING not in volume.metadata.annotations:
        return current
    status, former = read_backup_status(volume), former_repositories(view, current, volume)
    recorded = [each for each in (current, *former) if status.last and each.address == status.target]
    return (recorded or former or [current])[0]
