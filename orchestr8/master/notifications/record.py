"""Define the record of what a channel was told, from which any master that comes to lead goes on. Pure.

It is JSON in a ConfigMap of kube-system, and holds nothing of the channel's Secret but its name. Masters of two
versions read and write it: add fields, but change none.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from typing import Annotated

import msgspec

from orchestr8.api import codec
from orchestr8.api.config import ConfigMap
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.notifications.channels import CLUSTER_NAMESPACE, Channel
from orchestr8.problems import Severity
from orchestr8.store.command import Key, Put
from orchestr8.store.view import View

_PREFIX = "orchestr8-notified-"
_FIELD = "record.json"
_Time = Annotated[dt.datetime, msgspec.Meta(tz=True)]


class Told(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """Holds one problem that was told. ``is_back``: it had been mended shortly before."""

    reason: str
    hurts: str
    severity: Severity
    since: _Time
    is_back: bool = False


class ChannelFailure(msgspec.Struct, frozen=True):
    since: _Time
    error: str


class NotificationRecord(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """Holds by their ids the problems that a channel knows as ``open``, and when the last ones were ``closed``."""

    open: dict[str, Told] = {}
    closed: dict[str, _Time] = {}
    sent_at: _Time | None = None
    failure: ChannelFailure | None = None


def key_of(channel: Channel) -> Key:
    return Key("ConfigMap", CLUSTER_NAMESPACE, _PREFIX + channel.uid)


def stored_keys(view: View) -> list[Key]:
    return [each.key for each in view.stored_list("ConfigMap", CLUSTER_NAMESPACE) if each.name.startswith(_PREFIX)]


def read(view: View, channel: Channel) -> NotificationRecord:
    """Return the channel's record. One that somebody has garbled counts as empty."""
    return view.derived(frozenset({"ConfigMap"}), _records).get(key_of(channel)) or NotificationRecord()


def _records(view: View) -> dict[Key, NotificationRecord]:
    records = {}
    for key in stored_keys(view):
        if (config_map := view.get(ConfigMap, key.namespace, key.name)) is not None:
            with contextlib.suppress(msgspec.MsgspecError):
                records[key] = msgspec.json.decode(config_map.data.get(_FIELD, ""), type=NotificationRecord)
    return records


def put(view: View, channel: Channel, record: NotificationRecord, uid: str, now: dt.datetime) -> Put:
    key = key_of(channel)
    before = view.get(ConfigMap, key.namespace, key.name)
    new = ObjectMeta(name=key.name, namespace=key.namespace, uid=uid, creation_timestamp=now.replace(microsecond=0))
    data = {"channel": f"{channel.namespace}/{channel.name}", _FIELD: msgspec.json.encode(record).decode()}
    return Put(key, codec.encode(ConfigMap(metadata=before.metadata if before is not None else new, data=data)))
