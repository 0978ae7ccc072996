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
from orchestr8.backup import key_sync, recovery_keys
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.backup.restic.address import repository_password
from orchestr8.backup.restic.messages import Repository
from orchestr8.master.volume_rules.backup_target import target_repository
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


def _split(address: str) -> tuple[str, str]:
    location, separator, query = address.partition("?")
    return _KEY_DIRECTORY.sub("", location.rstrip("/")), separator + query


def former_targets(view: View) -> list[FormerTarget]:
    secret = view.get(Secret, key_sync.NAMESPACE, key_sync.KEY_NAME)
    try:
        return msgspec.json.decode(secret.data.get(FORMER_FIELD, b"[]"), type=list[FormerTarget]) if secret else []
    except msgspec.DecodeError:
        return []


def repositories_to_search(view: View, path: str, subject: Object) -> list[Repository]:
    """Return the repositories that may have a volume's or an image's backups, newest first.

    Raises BadRequest or Unavailable.
    """
    current, created_at = target_repository(view, path), subject.metadata.creation_timestamp
    repositories = [current]
    for each in former_targets(view):
        # The keys of another target are not for this server.
        is_beside = each.address != current.address and _split(each.address) == _split(current.address)
        if is_beside and (created_at is None or created_at <= each.until):
            password = repository_password(recovery_keys.parse(each.key).secret, path)
            repositories.append(msgspec.structs.replace(current, address=each.address, password=password))
    return repositories
