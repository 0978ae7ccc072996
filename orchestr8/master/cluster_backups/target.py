"""Shows, sets and removes the cluster's backup target."""

from __future__ import annotations

from shlex import quote
from typing import Any

import msgspec
import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.backup.cluster_repository import (
    cluster_repository,
    open_own_repository,
    require_credentials,
    upload_state,
)
from orchestr8.backup.manager import BackupManager
from orchestr8.backup.ownership import FOREIGN, OWNED
from orchestr8.backup.restic.address import REQUIRED_KEYS, normalize_address, parse_address
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.errors import BadRequest, Cause, Conflict, Unavailable
from orchestr8.master.cluster_backups.saved_key import is_key_saved
from orchestr8.master.cluster_backups.target_failures import locate_failure
from orchestr8.master.cluster_backups.target_lock import (
    NOT_S3,
    TURNED_OFF,
    check_lock_days,
    set_lock,
    shorten_retention,
)
from orchestr8.master.cluster_backups.target_owner import TargetOwner
from orchestr8.master.volume_rules.backup_lock import BackupLock
from orchestr8.master.volume_rules.backup_target import (
    TARGET_KEY,
    BackupTarget,
    explain_ownership,
    read_lock,
    read_outage,
    read_ownership,
    read_target,
    set_again_command,
    target_writes,
)
from orchestr8.store.command import PRESENT, Compare, Delete, Txn
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator

_CHECK_SECONDS = 180.0


class TargetParams(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """``secret`` is looked up in ``namespace`` first, and then in kube-system. A ``lock_days`` of 0 is off.

    ``credentials`` replace keys of that Secret, or remove them if empty. They are stored once the target accepts them.
    """

    address: str
    secret: str = ""
    credentials: dict[str, str] = {}
    namespace: str = TARGET_KEY.namespace
    take_over: bool = False
    lock_days: int | None = None


def describe_target(keeper: BackupManager) -> dict[str, Any]:
    """Return the target, and the result of this master's last attempt to copy the cluster state there."""
    target = read_target(keeper.store.view())
    copies = (each for each in keeper.status.copies if target and each.target == target.address)
    ownership = read_ownership(keeper.store.view())
    cause, remedy = ("", "") if ownership == OWNED else explain_ownership(target, ownership)
    return {
        "target": target,
        "location": parse_address(target.address) if target else None,
        "outage": read_outage(keeper.store.view()),
        "isRecoveryKeySaved": is_key_saved(keeper.store.view()),
        "master": keeper.me,
        "copies": next(copies, None),
        "ownership": {"state": ownership, "cause": cause, "remedy": remedy},
        "lock": _describe_lock(target, read_lock(keeper.store.view())) if target else None,
    }


async def set_target(
    keeper: BackupManager, owner: TargetOwner, params: TargetParams, names: NameGenerator, clock: Clock
) -> dict[str, Any]:
    """Store the target after a write to it has succeeded. Raises BadRequest, Conflict or Unavailable."""
    params = msgspec.structs.replace(params, address=normalize_address(params.address))
    check_lock_days(params.address, params.lock_days)
    await keeper.store.read_barrier()
    present = read_target(keeper.store.view())
    before = read_lock(keeper.store.view()) if present and present.address == params.address else None
    secret = _find_secret(keeper.store.view(), params)
    credentials = {name: value.decode(errors="replace") for name, value in secret.data.items()} if secret else {}
    credentials = {name: value for name, value in (credentials | params.credentials).items() if value}
    require_credentials(params.address, credentials, f'add them to the Secret "{params.secret}"')
    repository = cluster_repository(params.address, credentials, await keeper.key_sync.key())
    try:
        with trio.move_on_after(_CHECK_SECONDS) as deadline:
            async with open_own_repository(keeper, repository) as (restic, _):
                ownership = await owner.claim(restic, params.address, takes_over=params.take_over)
                if ownership != FOREIGN:
                    lock = await set_lock(repository, params.lock_days, before, clock.now())
                if ownership == OWNED:
                    await upload_state(keeper, restic)
    except ResticFailed as error:
        raise locate_failure(parse_address(params.address).scheme, error.message) from error
    if deadline.cancelled_caught:
        raise Unavailable(f"the target did not respond within {_CHECK_SECONDS:.0f} s: check its address and the keys")
    if ownership == FOREIGN:
        raise Conflict(
            "another copy of this cluster owns the target: choose another directory or prefix, or add --take-over to "
            "stop that cluster's backups",
            (Cause("takeOver", "Another copy of this cluster owns the target. Take it over, or choose another."),),
        )
    is_copied = secret is not None and secret.metadata.namespace != TARGET_KEY.namespace
    view, now = keeper.store.view(), clock.now()
    keys = credentials if is_copied or params.credentials else params.secret
    writes = target_writes(view, params.address, keys, names, now, ownership, lock)
    await keeper.store.propose(Txn(names.uid(), (), writes))
    return {
        "copiedTo": TARGET_KEY.name if is_copied else "",
        "ownership": ownership,
        "lock": _describe_lock(BackupTarget(address=params.address, since=now), lock),
        "warning": await shorten_retention(repository, before, lock),
    }


def _describe_lock(target: BackupTarget, lock: BackupLock | None) -> dict[str, Any]:
    """``reason`` says why there is no lock. ``lockedUntil`` is null until every existing backup has been locked."""
    if lock is None:
        untested = f"an earlier version has set this target. To lock it, run `{set_again_command(target)}`"
        return {"days": 0, "reason": untested if parse_address(target.address).scheme == "s3" else NOT_S3}
    if not lock.days:
        return {"days": 0, "reason": lock.obstacle or TURNED_OFF}
    times = {"renewedAt": lock.renewed_at, "lockedUntil": lock.locked_until, "weakenedAt": lock.weakened_at}
    return {"days": lock.days, "keptDays": lock.kept_days, **times, "error": lock.error}


async def remove_target(keeper: BackupManager, names: NameGenerator) -> dict[str, str]:
    """Stop using the target. Its contents and its Secret are kept."""
    await keeper.store.read_barrier()
    target = read_target(keeper.store.view())
    if target is None:
        raise BadRequest("the cluster has no backup target")
    await keeper.store.propose(Txn(names.uid(), (Compare(TARGET_KEY, PRESENT),), (Delete(TARGET_KEY),)))
    return {"address": target.address}


def _find_secret(view: View, params: TargetParams) -> Secret | None:
    scheme = parse_address(params.address).scheme
    if not params.secret and (params.credentials or not REQUIRED_KEYS[scheme]):
        return None
    namespaces = dict.fromkeys((params.namespace, TARGET_KEY.namespace))
    for namespace in namespaces:
        if secret := view.get(Secret, namespace, params.secret):
            return secret
    problem = "this target needs a Secret"
    if params.secret:
        problem = f'the Secret "{params.secret}" is not in the namespace {" or ".join(namespaces)}'
    name = params.secret or "backup-keys"
    source = "--from-file={}=FILE" if scheme == "sftp" else "--from-literal={}=VALUE"
    options = "".join(f" {source.format(key)}" for key in REQUIRED_KEYS[scheme])
    raise BadRequest(
        f"{problem}: run "
        f"`orchestr8 create secret generic {quote(name)}{options} -n {TARGET_KEY.namespace}` and pass --secret {name}"
    )
