"""The record of what was sent to a channel, which lets a new leader continue where the old one stopped. Pure.

The record is JSON in a ConfigMap in kube-system, and contains nothing from the channel's Secret except its name.
Masters of different versions read and write it, so add fields but never change existing ones.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from typing import Annotated

import msgspec

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.notifications.channels import CLUSTER_NAMESPACE, Channel, channels
from orchestr8.master.state.record_keys import CHANNEL_OWNER_PREFIX, NOTIFIED_PREFIX
from orchestr8.problems import Severity
from orchestr8.store.command import Key, Put
from orchestr8.store.view import View

_FIELD = "record.json"
_TEST_FIELD = "test.json"  # separate, because any master writes it, while only the leader writes the record
_Time = Annotated[dt.datetime, msgspec.Meta(tz=True)]


class ReportedProblem(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """A problem that was reported. ``is_back`` means that it had been resolved shortly before.

    ``advice`` has the first words of each remedy that was reported, newest last.
    """

    reason: str
    hurts: str
    severity: Severity
    since: _Time
    is_back: bool = False
    advice: tuple[str, ...] = ()


class ChannelFailure(msgspec.Struct, frozen=True):
    since: _Time
    error: str


class ChannelTest(msgspec.Struct, frozen=True):
    """The latest test message. ``error`` is "" if it was delivered."""

    at: _Time
    error: str


class NotificationRecord(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """The problems that were reported to a channel as ``open``, and when recent ones were ``closed``, by ID.

    Of a heartbeat channel, ``sent_at`` is when the latest series of calls began, and ``paused`` is why it has ended.
    ``retrying`` is the error of an alert that has attempts left. After the last one it becomes the ``failure``.
    """

    open: dict[str, ReportedProblem] = {}
    closed: dict[str, _Time] = {}
    sent_at: _Time | None = None
    failure: ChannelFailure | None = None
    paused: str = ""
    retrying: str = ""


def key_of(channel: Channel) -> Key:
    return Key("ConfigMap", CLUSTER_NAMESPACE, NOTIFIED_PREFIX + channel.uid)


def orphaned_keys(view: View) -> list[Key]:
    """Return the records and the owners of channels that no longer exist."""
    prefixes = (NOTIFIED_PREFIX, CHANNEL_OWNER_PREFIX)
    kept = {prefix + channel.uid for channel in channels(view) for prefix in prefixes}
    stored = view.stored_list("ConfigMap", CLUSTER_NAMESPACE)
    return [each.key for each in stored if each.name.startswith(prefixes) and each.name not in kept]


def stored_keys(view: View) -> list[Key]:
    return [
        each.key for each in view.stored_list("ConfigMap", CLUSTER_NAMESPACE) if each.name.startswith(NOTIFIED_PREFIX)
    ]


def read(view: View, channel: Channel) -> NotificationRecord:
    """Return the channel's record. A corrupt record counts as empty."""
    return view.derived(frozenset({"ConfigMap"}), _records).get(key_of(channel)) or NotificationRecord()


def _records(view: View) -> dict[Key, NotificationRecord]:
    records = {}
    for key in stored_keys(view):
        if (config_map := view.get(ConfigMap, key.namespace, key.name)) is not None:
            with contextlib.suppress(msgspec.MsgspecError):
                records[key] = msgspec.json.decode(config_map.data.get(_FIELD, ""), type=NotificationRecord)
    return records


def read_test(view: View, channel: Channel) -> ChannelTest | None:
    key = key_of(channel)
    if (config_map := view.get(ConfigMap, key.namespace, key.name)) is not None:
        with contextlib.suppress(msgspec.MsgspecError):
            return msgspec.json.decode(config_map.data.get(_TEST_FIELD, ""), type=ChannelTest)
    return None


def put(view: View, channel: Channel, record: NotificationRecord | ChannelTest, uid: str, now: dt.datetime) -> Put:
    key = key_of(channel)
    before = view.get(ConfigMap, key.namespace, key.name)
    new = ObjectMeta(name=key.name, namespace=key.namespace, uid=uid, creation_timestamp=now.replace(microsecond=0))
    field = _TEST_FIELD if isinstance(record, ChannelTest) else _FIELD
    data = {**(before.data if before is not None else {}), "channel": f"{channel.namespace}/{channel.name}"}
    data[field] = msgspec.json.encode(record).decode()
    return Put(key, codec.encode(ConfigMap(metadata=before.metadata if before is not None else new, data=data)))
