"""Add the last log lines of crashed containers to a notice, with the permissions of the channel's owner.

A user who can write a channel's Secret chooses where its alerts go, but may lack permission to read logs. The
user who vouched for a channel is therefore recorded in a ConfigMap that only administrators can write. The record
covers one version of the Secret, so that nobody can redirect the logs by editing the URL.
"""

from __future__ import annotations

import contextlib
from itertools import islice

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.notifications.channels import CLUSTER_NAMESPACE, Channel
from orchestr8.master.notifications.decide import Notice
from orchestr8.master.state.record_keys import CHANNEL_OWNER_PREFIX
from orchestr8.problems import CrashLog
from orchestr8.store.command import Key, Put, Txn
from orchestr8.store.view import View
from orchestr8.util.log_excerpt import EXCERPT_LINES, EXCERPT_READ_BYTES, log_excerpt

_FIELD = "owner.json"
_LOGS_PER_NOTICE = 5
_READ_SECONDS = 3.0  # send the alert without the log rather than late


class _Ownership(msgspec.Struct, frozen=True):
    owner: Identity | None
    version: str


def log_permission(namespace: str, pod: str = "") -> Attributes:
    return Attributes("get", "", "pods", "log", namespace, pod)


def owner_of(view: View, channel: Channel) -> Identity | None:
    """Return the user whose permissions decide which logs the channel receives, or None if it receives none."""
    config_map = view.get(ConfigMap, CLUSTER_NAMESPACE, CHANNEL_OWNER_PREFIX + channel.uid)
    try:
        ownership = msgspec.json.decode(config_map.data.get(_FIELD, "") if config_map else "", type=_Ownership)
    except msgspec.MsgspecError:
        return None
    return ownership.owner if ownership.version == channel.version else None


async def set_owner(deps: ApiDeps, uid: str, version: str, owner: Identity | None) -> None:
    """Record the owner of the channel whose Secret has this UID and resource version."""
    key = Key("ConfigMap", CLUSTER_NAMESPACE, CHANNEL_OWNER_PREFIX + uid)
    before, now = deps.store.view().get(ConfigMap, key.namespace, key.name), deps.clock.now().replace(microsecond=0)
    new = ObjectMeta(name=key.name, namespace=key.namespace, uid=deps.names.uid(), creation_timestamp=now)
    data = {_FIELD: msgspec.json.encode(_Ownership(owner and Identity(owner.user, owner.groups), version)).decode()}
    config_map = ConfigMap(metadata=before.metadata if before is not None else new, data=data)
    await deps.store.propose(Txn(deps.names.uid(), (), (Put(key, codec.encode(config_map)),)))


async def with_crash_logs(deps: ApiDeps, channel: Channel, notice: Notice) -> Notice:
    """Return the notice with the logs that the channel's owner may read now."""
    view = deps.store.view()
    if (owner := owner_of(view, channel)) is None:
        return notice
    readable = (
        (id_, pod, each.log)
        for id_, each in notice.opened.items()
        if each.log is not None
        and (pod := view.get(Pod, each.subject.namespace, each.log.pod)) is not None
        and is_allowed(owner, log_permission(pod.metadata.namespace, pod.metadata.name), view)
    )
    logs: dict[str, list[str]] = {}

    async def read_log(id_: str, pod: Pod, source: CrashLog) -> None:
        logs[id_] = log_excerpt(await _read_tail(deps, pod, source))

    with trio.move_on_after(_READ_SECONDS):
        async with trio.open_nursery() as nursery:
            for arguments in islice(readable, _LOGS_PER_NOTICE):
                nursery.start_soon(read_log, *arguments)
    return msgspec.structs.replace(notice, logs=logs)


async def _read_tail(deps: ApiDeps, pod: Pod, source: CrashLog) -> bytes:
    params = {
        "uid": pod.metadata.uid,
        "container": source.container,
        "previous": source.previous,
        "tail_lines": EXCERPT_LINES,
        "limit_bytes": EXCERPT_READ_BYTES,
    }
    log = bytearray()
    with contextlib.suppress(Orchestr8Error):  # an unreachable node is reported separately
        async with deps.sessions.open_stream(pod.spec.node_name or "", "pod.logs", params) as stream:
            with contextlib.suppress(trio.EndOfChannel):
                while len(log) < EXCERPT_READ_BYTES and isinstance(chunk := await stream.receive(), bytes):
                    log += chunk
    return bytes(log)
