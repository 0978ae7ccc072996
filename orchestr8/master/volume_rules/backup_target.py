"""The cluster's backup target, stored as JSON in a ConfigMap in kube-system. Pure."""

from __future__ import annotations

import datetime as dt
import shlex
from typing import TypeVar

import msgspec

from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.meta import Object, ObjectMeta, with_metadata
from orchestr8.backup.key_sync import shared_key
from orchestr8.backup.ownership import DRILL, FOREIGN, OWNED, PENDING, Ownership
from orchestr8.backup.restic.address import repository_password
from orchestr8.backup.restic.messages import Repository
from orchestr8.errors import BadRequest, Conflict, Unavailable
from orchestr8.master.state.drill_record import DRILL_CAUSE, DRILL_REMEDY, is_drill
from orchestr8.master.volume_rules.backup_lock import BackupLock
from orchestr8.master.volume_rules.former_targets import repository_in_use
from orchestr8.store.command import Compare, Key, Put
from orchestr8.store.view import View
from orchestr8.util.names import NameGenerator

T = TypeVar("T")

TARGET_KEY = Key("ConfigMap", "kube-system", "orchestr8-backup-target")
TARGET_FIELD = "target.json"
_OWNERSHIP_FIELD, _OUTAGE_FIELD, _LOCK_FIELD = "ownership", "outage.json", "lock.json"


class BackupTarget(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``secret`` names a Secret in kube-system, and ``since`` is when this address was set."""

    address: str
    since: dt.datetime
    secret: str = ""


class TargetOutage(msgspec.Struct, frozen=True):
    """The leader cannot read the target. ``error`` may name its address."""

    since: dt.datetime
    error: str


class TargetNotOwned(Conflict):
    """This cluster may not write to its backup target (backup/ownership.py)."""


def read_target(view: View) -> BackupTarget | None:
    return _read_field(view, TARGET_FIELD, BackupTarget)


def read_ownership(view: View) -> Ownership:
    """Return what the leader has last found in the target. A cluster without a target has nothing to wait for."""
    if is_drill(view):
        return DRILL
    record = view.get(ConfigMap, TARGET_KEY.namespace, TARGET_KEY.name)
    stored = record.data.get(_OWNERSHIP_FIELD) if record else None
    return PENDING if stored == PENDING else FOREIGN if stored == FOREIGN else OWNED


def ownership_writes(view: View, ownership: Ownership) -> tuple[tuple[Compare, ...], tuple[Put, ...]]:
    """Return the comparisons and writes that store the ownership of the present target, if there is one."""
    return _field_writes(view, _OWNERSHIP_FIELD, ownership)


def read_outage(view: View) -> TargetOutage | None:
    return _read_field(view, _OUTAGE_FIELD, TargetOutage)


def outage_writes(view: View, outage: TargetOutage | None) -> tuple[tuple[Compare, ...], tuple[Put, ...]]:
    return _field_writes(view, _OUTAGE_FIELD, msgspec.json.encode(outage).decode() if outage else "")


def read_lock(view: View) -> BackupLock | None:
    """Return None without a target, or if an earlier version has set it."""
    return _read_field(view, _LOCK_FIELD, BackupLock)


def lock_writes(view: View, lock: BackupLock) -> tuple[tuple[Compare, ...], tuple[Put, ...]]:
    return _field_writes(view, _LOCK_FIELD, msgspec.json.encode(lock).decode())


def _read_field(view: View, name: str, kind: type[T]) -> T | None:
    record = view.get(ConfigMap, TARGET_KEY.namespace, TARGET_KEY.name)
    text = record.data.get(name) if record else None
    try:
        return msgspec.json.decode(text, type=kind) if text else None
    except msgspec.DecodeError:
        return None


def _field_writes(view: View, name: str, text: str) -> tuple[tuple[Compare, ...], tuple[Put, ...]]:
    stored, record = view.stored(*TARGET_KEY), view.get(ConfigMap, TARGET_KEY.namespace, TARGET_KEY.name)
    if stored is None or record is None:
        return (), ()
    changed = change(record, data={**record.data, name: text})
    return (Compare(TARGET_KEY, stored.revision),), (Put(TARGET_KEY, codec.encode(changed)),)


def explain_ownership(target: BackupTarget | None, ownership: Ownership) -> tuple[str, str]:
    """Return why the cluster does not write to its target, and what to do."""
    if ownership == DRILL:
        return DRILL_CAUSE, DRILL_REMEDY
    if target is None:
        return "the backup target was removed", "orchestr8 backup target show"
    if ownership == PENDING:
        cause = "backups are paused for about three minutes: this cluster is taking the target over from its last owner"
        return cause, "orchestr8 backup target show  # backups resume by themselves, unless that cluster still runs"
    return (
        "backups have stopped: another copy of this cluster owns the backup target",
        f"{set_again_command(target)} --take-over  # this stops the other cluster's backups",
    )


def set_again_command(target: BackupTarget) -> str:
    option = f" --secret {shlex.quote(target.secret)} -n {TARGET_KEY.namespace}" if target.secret else ""
    return f"orchestr8 backup target set {shlex.quote(target.address)}{option}"


def target_repository(view: View, path: str) -> Repository:
    """Return a repository in the target, with its credentials. Raises BadRequest or Unavailable."""
    target = read_target(view)
    if target is None:
        raise BadRequest("the cluster has no backup target: set one with `orchestr8 backup target set URL`")
    key = shared_key(view)
    if key is None:
        raise Unavailable("there is no recovery key yet: it is created as soon as a leader is elected")
    secret = view.get(Secret, TARGET_KEY.namespace, target.secret) if target.secret else None
    if target.secret and secret is None:
        raise BadRequest(f'the backup target\'s secret "{target.secret}" is missing from kube-system: create it again')
    credentials = {name: value.decode(errors="replace") for name, value in secret.data.items()} if secret else {}
    password = repository_password(key.secret, path)
    return repository_in_use(
        view, Repository(address=target.address, path=path, password=password, credentials=credentials)
    )


def target_writes(
    view: View,
    address: str,
    secret: str | dict[str, str],
    names: NameGenerator,
    now: dt.datetime,
    ownership: Ownership = OWNED,
    lock: BackupLock | None = None,
) -> tuple[Put, ...]:
    """Return the writes that store a target. ``secret`` names a Secret in kube-system, or holds keys to store there.

    Without ``lock``, the present one is kept.
    """
    metadata = ObjectMeta(name=TARGET_KEY.name, namespace=TARGET_KEY.namespace)
    objects: list[Object] = []
    if isinstance(secret, dict):
        objects.append(Secret(metadata=metadata, data={name: value.encode() for name, value in secret.items()}))
        secret = metadata.name
    before = read_target(view)
    since = before.since if before is not None and before.address == address else now
    target = BackupTarget(address=address, since=since, secret=secret)
    data = {TARGET_FIELD: msgspec.json.encode(target).decode(), _OWNERSHIP_FIELD: ownership}
    if lock := lock or read_lock(view):
        data[_LOCK_FIELD] = msgspec.json.encode(lock).decode()
    objects.append(ConfigMap(metadata=metadata, data=data))
    return tuple(put_settings(view, each, names, now) for each in objects)


def put_settings(view: View, fresh: Object, names: NameGenerator, now: dt.datetime) -> Put:
    """Return the write that creates or replaces the object, keeping its UID and creation time."""
    key = Key(fresh.kind, fresh.metadata.namespace, fresh.metadata.name)
    before = view.stored(*key)
    uid = before.obj.metadata.uid if before else names.uid()
    created = before.obj.metadata.creation_timestamp if before else now.replace(microsecond=0)
    return Put(key, codec.encode(with_metadata(fresh, uid=uid, creation_timestamp=created)))
