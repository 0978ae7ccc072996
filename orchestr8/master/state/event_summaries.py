"""Search all Events without decoding them. There are thousands, and the store keeps only a few decoded. Pure."""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import attrgetter

import msgspec

from orchestr8.api.core.events import Event
from orchestr8.api.meta import Object
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

_EPOCH = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)


class _NestedFields(msgspec.Struct, frozen=True, rename="camel"):
    """The fields that are needed from ``metadata``, ``series`` and ``involvedObject``."""

    uid: str | None = None
    creation_timestamp: dt.datetime | None = None
    last_observed_time: dt.datetime | None = None


class _Summary(msgspec.Struct, frozen=True, rename="camel"):
    metadata: _NestedFields
    reason: str | None = None
    involved_object: _NestedFields | None = None
    series: _NestedFields | None = None
    event_time: dt.datetime | None = None
    last_timestamp: dt.datetime | None = None


_Groups = Mapping[str | None, Sequence[StoredObject]]
_summarize = msgspec.json.Decoder(_Summary).decode


def last_seen(event: StoredObject) -> dt.datetime:
    """Return the event's latest timestamp, including its creation time, since the reporter's clock may be wrong."""
    summary = _summarize(event.json)
    series = summary.series.last_observed_time if summary.series is not None else None
    times = (series, summary.last_timestamp, summary.event_time, summary.metadata.creation_timestamp)
    return max(filter(None, times), default=_EPOCH)


def events_about(view: View, subject: Object) -> list[Event]:
    """Return an object's events. Only its namespace is searched, because every new event outdates the index."""
    by_namespace, namespace = (
        view.derived(frozenset({"Event"}), _no_namespaces),
        subject.metadata.namespace or "default",
    )
    if namespace not in by_namespace:
        by_namespace[namespace] = _group(view.stored_list("Event", namespace), _involved_uid)
    return _decoded(by_namespace[namespace].get(subject.metadata.uid, ()))


def events_with_reason(view: View, reason: str) -> list[Event]:
    return _decoded(view.derived(frozenset({"Event"}), _by_reason).get(reason, ()))


def _no_namespaces(view: View) -> dict[str, _Groups]:
    return {}


def _by_reason(view: View) -> _Groups:
    return _group(view.stored_list("Event"), attrgetter("reason"))


def _involved_uid(summary: _Summary) -> str | None:
    return (summary.involved_object.uid or None) if summary.involved_object is not None else None


def _group(events: Iterable[StoredObject], key: Callable[[_Summary], str | None]) -> _Groups:
    groups = defaultdict[str | None, list[StoredObject]](list)
    for event in events:
        groups[key(_summarize(event.json))].append(event)
    return groups


def _decoded(events: Iterable[StoredObject]) -> list[Event]:
    return [event for each in events if isinstance(event := each.obj, Event)]
