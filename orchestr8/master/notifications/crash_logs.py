"""Add the last log lines of crashed containers to a notice, with the permissions of the channel's owner.

A user who can write a channel's Secret chooses where its alerts go, but may lack permission to read logs. The
user who vouched for a channel is therefore recorded in a ConfigMap that only administrators can write. The record
covers one version of the Secret, so that nobody can redirect the logs by editing the URL.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from itertools import islice

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.owners import Owner, new_owner
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.notifications.channels import CLUSTER_NAMESPACE, Channel, channels
from orchestr8.master.notifications.decide import Notice
from orchestr8.master.operations.failures import failed_releases
from orchestr8.master.operations.output import revealed_output
from orchestr8.master.state.batches import put, unchanged
from orchestr8.master.state.record_keys import CHANNEL_OWNER_PREFIX
from orchestr8.problems import CrashLog
from orchestr8.rpc.methods.workers import POD_LOGS, LogParams
from orchestr8.store.command import Key, Txn
from orchestr8.store.view import View
from orchestr8.util.log_excerpt import EXCERPT_LINES, EXCERPT_READ_BYTES, log_excerpt

_FIELD = "owner.json"
_LOST_ACCESS = "has lost access to the cluster"
_LOGS_PER_NOTICE = 5
_READ_SECONDS = 3.0  # send the alert without the log rather than late


class _Ownership(msgspec.Struct, frozen=True, omit_defaults=True):
    """The stored record. ``former_owner`` names an owner who lost access to the cluster."""

    owner: Owner | None
    version: str
    former_owner: str = ""


def log_permission(namespace: str, pod: str = "") -> Attributes:
    return Attributes("get", "", "pods", "log", namespace, pod)


def find_owner(view: View, channel: Channel) -> Owner | None:
    ownership = _decode(_find_record(view, channel.uid))
    return ownership.owner if ownership and ownership.version == channel.version else None


def find_log_reader(deps: ApiDeps, channel: Channel) -> tuple[Identity | None, str]:
    """Return the user whose permissions decide which logs the channel receives, or None if it receives none.

    The second value says why logs that were switched on have stopped.
    """
    view = deps.store.view()
    ownership = _decode(_find_record(view, channel.uid))
    if ownership is None or ownership.version != channel.version or channel.settings is None:
        return None, ""
    if (owner := ownership.owner) is None:
        return None, ownership.former_owner and f"{ownership.former_owner} {_LOST_ACCESS}"
    if owner.has_lost_access(view, deps.trust.revoked):
        return None, f"{owner.user} {_LOST_ACCESS}"
    if provider := owner.removed_provider(view):
        return None, f"{owner.user} logged in through {provider}, which is no longer a single sign-on provider"
    if owner.is_login_expired(deps.clock.now()):
        return None, owner.describe_expired_login()
    namespaces = channel.settings.namespaces or ("", *(each.name for each in view.stored_list("Namespace")))
    if not any(is_allowed(owner.identity, log_permission(each), view) for each in namespaces):
        return None, f"{owner.user} may no longer read logs"
    return owner.identity, ""


async def set_owner(deps: ApiDeps, uid: str, version: str, caller: Identity | None) -> None:
    """Record the owner of the channel whose Secret has this UID and resource version."""
    view, now = deps.store.view(), deps.clock.now().replace(microsecond=0)
    name = CHANNEL_OWNER_PREFIX + uid
    new = ObjectMeta(name=name, namespace=CLUSTER_NAMESPACE, uid=deps.names.uid(), creation_timestamp=now)
    record = _find_record(view, uid) or ConfigMap(metadata=new)
    ownership = _Ownership(new_owner(caller, view, now) if caller else None, version)
    await deps.store.propose(Txn(deps.names.uid(), (), (put(_with_ownership(record, ownership)),)))


def change_owner(view: View, key: Key, change: Callable[[Owner], Owner], uid: str) -> Txn | None:
    record = view.get(ConfigMap, key.namespace, key.name)
    if record is None or (ownership := _decode(record)) is None or ownership.owner is None:
        return None
    if (owner := change(ownership.owner)) == ownership.owner:
        return None
    return _replace_ownership(record, _Ownership(owner, ownership.version), uid)


def lost_owner_removals(deps: ApiDeps) -> Iterator[Txn]:
    """Yield transactions that remove the owners who lost access, so that logs stay off after a revocation expires."""
    view = deps.store.view()
    for record in filter(None, (_find_record(view, each.uid) for each in channels(view))):
        ownership = _decode(record)
        if ownership and (owner := ownership.owner) and owner.has_lost_access(view, deps.trust.revoked):
            yield _replace_ownership(record, _Ownership(None, ownership.version, owner.user), deps.names.uid())


def _find_record(view: View, channel_uid: str) -> ConfigMap | None:
    return view.get(ConfigMap, CLUSTER_NAMESPACE, CHANNEL_OWNER_PREFIX + channel_uid)


def _decode(record: ConfigMap | None) -> _Ownership | None:
    if record is None:
        return None
    try:
        return msgspec.json.decode(record.data.get(_FIELD, ""), type=_Ownership)
    except msgspec.MsgspecError:
        return None


def _with_ownership(record: ConfigMap, ownership: _Ownership) -> ConfigMap:
    return ConfigMap(metadata=record.metadata, data={_FIELD: msgspec.json.encode(ownership).decode()})


def _replace_ownership(record: ConfigMap, ownership: _Ownership, uid: str) -> Txn:
    return Txn(uid, (unchanged(record),), (put(_with_ownership(record, ownership)),))


async def with_crash_logs(deps: ApiDeps, channel: Channel, notice: Notice) -> Notice:
    """Return the notice with the logs that the channel's owner may read now."""
    view, (owner, _) = deps.store.view(), find_log_reader(deps, channel)
    if owner is None:
        return notice
    readable = (
        (id_, pod, each.log)
        for id_, each in notice.opened.items()
        if each.log is not None
        and (pod := view.get(Pod, each.subject.namespace, each.log.pod)) is not None
        and is_allowed(owner, log_permission(pod.metadata.namespace, pod.metadata.name), view)
    )
    logs: dict[str, list[str]] = {}
    for problem, release in failed_releases(view):
        if problem.id in notice.opened and is_allowed(owner, log_permission(release.namespace), view):
            logs[problem.id] = log_excerpt("\n".join(e.text for e in revealed_output(view, release, owner)).encode())

    async def read_log(id_: str, pod: Pod, source: CrashLog) -> None:
        logs[id_] = log_excerpt(await _read_tail(deps, pod, source))

    with trio.move_on_after(_READ_SECONDS):
        async with trio.open_nursery() as nursery:
            for arguments in islice(readable, _LOGS_PER_NOTICE):
                nursery.start_soon(read_log, *arguments)
    return msgspec.structs.replace(notice, logs=logs)


async def _read_tail(deps: ApiDeps, pod: Pod, source: CrashLog) -> bytes:
    params = LogParams(
        uid=pod.metadata.uid,
        container=source.container,
        previous=source.previous,
        tail_lines=EXCERPT_LINES,
        limit_bytes=EXCERPT_READ_BYTES,
    )
    log = bytearray()
    with contextlib.suppress(Orchestr8Error, trio.EndOfChannel):  # an unreachable node is reported separately
        async with POD_LOGS.open_on(deps.sessions, pod.spec.node_name or "", params) as stream:
            while len(log) < EXCERPT_READ_BYTES:
                log += await stream.receive()
    return bytes(log)
