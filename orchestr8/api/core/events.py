"""Event: a human-readable record of something that happened to an object. Source: the Kubernetes API reference.

Events are served in two API groups. The newer group only renames some fields, so its model is a subclass with different
JSON names.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated, Literal

import msgspec

from orchestr8.api.fields import ApiStruct, Int32, MicroTime, Time, about, always, empty
from orchestr8.api.machinery.columns import Cell, Column, age
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.machinery.shape import fields_of
from orchestr8.api.meta import Object, ObjectMeta, ObjectReference
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors


class EventSource(ApiStruct, frozen=True, kw_only=True):
    """EventSource identifies the component that reported an event, and its node."""

    component: Annotated[str | None, about("Name of the component.")] = None
    host: Annotated[str | None, about("Node that the component runs on.")] = None


class EventSeries(ApiStruct, frozen=True, kw_only=True):
    """An EventSeries counts the occurrences of a recurring event."""

    count: Annotated[Int32, about("Number of occurrences.")] = always(0)
    last_observed_time: Annotated[MicroTime | None, about("Time of the latest occurrence.")] = None


class Event(Object, frozen=True, kw_only=True):
    """An Event reports something that happened to an object. It is kept for an hour."""

    api_version: str = always("v1")
    kind: str = always("Event")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    action: Annotated[str | None, about("Action that was taken or attempted.")] = None
    count: Annotated[Int32 | None, about("Number of occurrences.")] = None
    event_time: Annotated[MicroTime | None, about("Time of the first occurrence.")] = None
    first_timestamp: Annotated[Time | None, about("Time of the first occurrence.")] = None
    involved_object: Annotated[ObjectReference, about("The object that the event is about.")] = empty(ObjectReference)
    last_timestamp: Annotated[Time | None, about("Time of the latest occurrence.")] = None
    message: Annotated[str | None, about("Human-readable description of the event.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason for the event.")] = None
    related: Annotated[ObjectReference | None, about("Another object that is involved.")] = None
    reporting_component: Annotated[str, about("Component that reported the event.")] = always("")
    reporting_instance: Annotated[str, about("Instance of the reporting component.")] = always("")
    series: Annotated[EventSeries | None, about("Occurrence data, set if the event recurs.")] = None
    source: Annotated[EventSource, about("Component and node that reported the event.")] = empty(EventSource)
    type: Annotated[str | None, about("Normal or Warning.")] = None


EVENTS_GROUP = "events.k8s.io"


class EventsV1Event(Event, frozen=True, kw_only=True):
    """An Event reports something that happened to an object. It is kept for an hour."""

    api_version: str = always(f"{EVENTS_GROUP}/v1")
    count: Annotated[Int32 | None, about("Number of occurrences, as reported by older clients.")] = msgspec.field(
        default=None, name="deprecatedCount"
    )
    first_timestamp: Annotated[Time | None, about("Time of the first occurrence, as reported by older clients.")] = (
        msgspec.field(default=None, name="deprecatedFirstTimestamp")
    )
    involved_object: Annotated[ObjectReference, about("The object that the event is about.")] = msgspec.field(
        default_factory=ObjectReference, name="regarding"
    )
    last_timestamp: Annotated[Time | None, about("Time of the latest occurrence, as reported by older clients.")] = (
        msgspec.field(default=None, name="deprecatedLastTimestamp")
    )
    message: Annotated[str | None, about("Human-readable description of the event.")] = msgspec.field(
        default=None, name="note"
    )
    reporting_component: Annotated[str, about("Component that reported the event.")] = msgspec.field(
        default="", name="reportingController"
    )
    reporting_instance: Annotated[str, about("Instance of the reporting component.")] = ""
    source: Annotated[EventSource, about("Source of the event, as reported by older clients.")] = msgspec.field(
        default_factory=EventSource, name="deprecatedSource"
    )


def check_core_event(errors: FieldErrors, event: Event) -> None:
    regarding = event.involved_object.namespace or "default"
    if event.metadata.namespace and regarding != event.metadata.namespace:
        errors.invalid("involvedObject.namespace", event.involved_object.namespace, "does not match event.namespace")


_NAME_BYTES, _NOTE_BYTES = 128, 1_024
_TYPES = ("Normal", "Warning")
_MUTABLE_FIELDS = ("apiVersion", "kind", "metadata", "series")


def check_event(errors: FieldErrors, event: EventsV1Event) -> None:
    regarding = event.involved_object.namespace
    if event.metadata.namespace and (regarding or "default") != event.metadata.namespace:
        errors.invalid("regarding.namespace", regarding, "does not match event.namespace")


def check_new_event(errors: FieldErrors, event: EventsV1Event) -> None:
    if event.event_time is None:
        errors.required("eventTime")
    texts = {
        "reportingController": event.reporting_component,
        "reportingInstance": event.reporting_instance,
        "action": event.action,
        "reason": event.reason,
    }
    for path, text in texts.items():
        if not text:
            errors.required(path)
        elif len(text.encode()) > _NAME_BYTES:
            errors.too_long(path, _NAME_BYTES)
    if len((event.message or "").encode()) > _NOTE_BYTES:
        errors.too_long("note", _NOTE_BYTES)
    errors.one_of("type", event.type, _TYPES, optional=False)
    if event.series is not None:
        errors.at_least("series.count", event.series.count, 2)
        if event.series.last_observed_time is None:
            errors.required("series.lastObservedTime")
    for path, field in fields_of(EventsV1Event).items():
        value = getattr(event, field.attribute)
        if path.startswith("deprecated") and value not in (None, 0, EventSource()):
            errors.forbidden(path, "must not be set in a new event")


def check_event_update(errors: FieldErrors, old: EventsV1Event, new: EventsV1Event) -> None:
    """Check that only the metadata and series change, because an event is a historical record."""
    for path, field in fields_of(EventsV1Event).items():
        if path not in _MUTABLE_FIELDS and getattr(old, field.attribute) != getattr(new, field.attribute):
            errors.invalid(path, getattr(new, field.attribute), "field is immutable")


def _event_row(event: Event, now: dt.datetime) -> list[Cell]:
    first = event.first_timestamp or event.event_time
    last, count = event.last_timestamp or event.event_time, event.count or 1
    if event.series is not None:
        last, count = event.series.last_observed_time or last, event.series.count or count
    regarding, source = event.involved_object, event.source
    component = source.component or event.reporting_component
    host = source.host or event.reporting_instance
    return [
        age(last, now),
        event.type or "",
        event.reason or "",
        f"{(regarding.kind or '').lower()}/{regarding.name or ''}",
        regarding.field_path or "",
        f"{component}, {host}" if host else component,
        (event.message or "").strip(),
        age(first, now),
        count,
        event.metadata.name,
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=Event,
        name_syntax=syntax.path_segment,
        short_names=("ev",),
        level=0,
        selectable_fields={
            "involvedObject.kind": lambda obj: obj.involved_object.kind,
            "involvedObject.namespace": lambda obj: obj.involved_object.namespace,
            "involvedObject.name": lambda obj: obj.involved_object.name,
            "involvedObject.uid": lambda obj: obj.involved_object.uid,
            "involvedObject.apiVersion": lambda obj: obj.involved_object.api_version,
            "involvedObject.resourceVersion": lambda obj: obj.involved_object.resource_version,
            "involvedObject.fieldPath": lambda obj: obj.involved_object.field_path,
            "reason": lambda obj: obj.reason,
            "reportingComponent": lambda obj: obj.reporting_component,
            "source": lambda obj: obj.source.component or obj.reporting_component,
            "type": lambda obj: obj.type,
        },
        validate=check_core_event,
        columns=(
            Column("Last Seen", "Time since the latest occurrence."),
            Column("Type", "Normal or Warning."),
            Column("Reason", "One-word reason for the event."),
            Column("Object", "Object that the event is about."),
            Column("Subobject", "Part of the object that the event is about.", priority=1),
            Column("Source", "Component that reported the event.", priority=1),
            Column("Message", "Human-readable description of the event."),
            Column("First Seen", "Time since the first occurrence.", priority=1),
            Column("Count", "Number of occurrences.", type="integer", priority=1),
            Column("Name", "Name of the event.", priority=1, format="name"),
        ),
        row=_event_row,
    ),
)
OTHER_FORMS: tuple[Kind, ...] = (
    Kind(
        cls=EventsV1Event,
        short_names=("ev",),
        stored_as=Event,
        selectable_fields={
            "regarding.kind": lambda obj: obj.involved_object.kind,
            "regarding.namespace": lambda obj: obj.involved_object.namespace,
            "regarding.name": lambda obj: obj.involved_object.name,
            "regarding.uid": lambda obj: obj.involved_object.uid,
            "regarding.apiVersion": lambda obj: obj.involved_object.api_version,
            "regarding.resourceVersion": lambda obj: obj.involved_object.resource_version,
            "regarding.fieldPath": lambda obj: obj.involved_object.field_path,
            "reason": lambda obj: obj.reason,
            "reportingController": lambda obj: obj.reporting_component,
            "type": lambda obj: obj.type,
        },
        validate=check_event,
        validate_new=check_new_event,
        validate_update=check_event_update,
    ),
)


class EventSubject(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The object that an event is about, with the field names of an ObjectReference."""

    kind: str
    name: str
    namespace: str = ""
    uid: str = ""
    field_path: str = ""  # such as spec.containers{web}
    api_version: str = msgspec.field(default_factory=lambda: "v1")  # unlike a plain default, it is always sent


DATA_PURGED = "DataPurged"  # event reason
_Name = Annotated[str, msgspec.Meta(max_length=253)]


class PurgedData(msgspec.Struct, frozen=True):
    """A trash entry, snapshot or backup that was deleted for good. ``name`` is that of its claim or VolumeSnapshot."""

    kind: Literal["trash", "snapshot", "backup"]
    id: _Name
    namespace: _Name
    name: _Name

    def describe(self) -> str:
        noun = "trash entry" if self.kind == "trash" else self.kind
        return f"the {noun} {self.id}" + (f" of {self.namespace}/{self.name}" if self.name else "")


class EventReport(msgspec.Struct, frozen=True, omit_defaults=True):
    regarding: EventSubject
    type: str
    reason: str
    message: str
    purged: PurgedData | None = None  # for the audit log
