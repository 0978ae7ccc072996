"""Record Events: what users read with ``describe``, from scheduler, controllers and nodes. Pure.

The same event again does not make a second object: its name is a digest of what it says, and the count grows.

Source: Kubernetes, Event v1 (involvedObject, count, firstTimestamp, lastTimestamp).
"""

from __future__ import annotations

import datetime as dt
import hashlib
from collections.abc import Iterable
from datetime import datetime

import msgspec

from orchestr8.api import codec
from orchestr8.api.config import Namespace
from orchestr8.api.events import Event, EventSource
from orchestr8.api.meta import Object, ObjectMeta, ObjectReference
from orchestr8.clock import to_seconds
from orchestr8.master.batches import TransactionStep, put, transaction, unchanged
from orchestr8.names import NameGenerator
from orchestr8.store.command import ABSENT, Compare, Key, Put, Txn
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View

MESSAGE_CHARS = 1_024  # Kubernetes' bound on an event's message
# Where one controller of ours does the work of two in Kubernetes: (controller, kind) to the name of the other one.
_COMPONENTS = {("replicaset-controller", "ReplicationController"): "replication-controller"}


class EventSubject(msgspec.Struct, frozen=True, rename="camel"):
    """Refers to the object of an event, spelled as in an ObjectReference.

    ``field_path``: ``spec.containers{web}``, or empty.
    """

    kind: str
    name: str
    namespace: str = ""
    uid: str = ""
    field_path: str = ""
    api_version: str = "v1"


class EventReport(msgspec.Struct, frozen=True):
    """Holds what an event says."""

    regarding: EventSubject
    type: str
    reason: str
    message: str


def event_name(said: EventReport, component: str, host: str) -> str:
    """Return the name of the Event that says this; the same text gives the same name."""
    regarding, message = said.regarding, said.message[:MESSAGE_CHARS]
    digest = hashlib.blake2b(
        "\0".join((regarding.uid, regarding.field_path, said.type, said.reason, message, component, host)).encode(),
        digest_size=8,
    ).hexdigest()
    return f"{regarding.name[:236]}.{digest}"


def event_write(
    view: View, said: EventReport, *, component: str, host: str, now: dt.datetime, uid: str
) -> TransactionStep | None:
    """Return the write of a new Event with ``uid``, or of one more count of a known one.

    None when the namespace is being deleted or gone: nothing would keep the event.
    """
    regarding = said.regarding
    namespace = regarding.namespace or "default"
    stored_namespace = view.get(Namespace, "", namespace)
    if stored_namespace is None or stored_namespace.metadata.deletion_timestamp is not None:
        return None
    message = said.message[:MESSAGE_CHARS]
    name = event_name(said, component, host)
    key = Key("Event", namespace, name)
    moment = to_seconds(now)
    known = view.get(Event, namespace, name)
    if known is not None:
        counted = msgspec.structs.replace(known, count=(known.count or 1) + 1, last_timestamp=moment)
        return TransactionStep((unchanged(known),), (put(counted),))
    event = Event(
        metadata=ObjectMeta(name=name, namespace=namespace, uid=uid, creation_timestamp=moment),
        involved_object=ObjectReference(
            api_version=regarding.api_version,
            kind=regarding.kind,
            name=regarding.name,
            namespace=regarding.namespace or None,
            uid=regarding.uid or None,
            field_path=regarding.field_path or None,
        ),
        type=said.type,
        reason=said.reason,
        message=message,
        count=1,
        event_time=moment,  # clients of events.k8s.io refuse an event without
        first_timestamp=moment,
        last_timestamp=moment,
        source=EventSource(component=component, host=host or None),
        reporting_component=component,
        reporting_instance=host,
    )
    return TransactionStep((Compare(key, ABSENT),), (Put(key, codec.encode(event)),))


def record_events(view: View, notes: Iterable[tuple[str, PlannedEvent]], now: datetime, names: NameGenerator) -> Txn:
    """Return one transaction for all notes: (name of the controller, note).

    It has no writes when none counts. A note that comes twice before it is written counts once.
    """
    steps: dict[Key, TransactionStep] = {}
    for controller, note in notes:
        component = _COMPONENTS.get((controller, note.regarding.kind), controller)
        report = EventReport(_regarding(note.regarding), note.type, note.reason, note.message)
        step = event_write(view, report, component=component, host="", now=now, uid=names.uid())
        if step is not None:
            steps[step.writes[0].key] = step
    return transaction(names.uid(), list(steps.values()))


def _regarding(obj: Object) -> EventSubject:
    meta = obj.metadata
    return EventSubject(
        kind=obj.kind, name=meta.name, namespace=meta.namespace, uid=meta.uid, api_version=obj.api_version
    )
