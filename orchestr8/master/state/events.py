"""Record the Events of the scheduler, controllers and nodes, which users see with ``describe``. Pure.

An Event's name is a hash of its content, so a repeated event increments the count instead of creating a second object.
Numbers do not count as content in the events that a node repeats with a new measurement each time.

Source: Kubernetes, Event v1 (involvedObject, count, firstTimestamp, lastTimestamp).
"""

from __future__ import annotations

import contextlib
import datetime as dt
import hashlib
import re
from collections.abc import Awaitable, Callable, Iterable
from datetime import datetime

import msgspec

from orchestr8 import limits
from orchestr8.api.core.events import Event, EventReport, EventSource, EventSubject
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object, ObjectMeta, ObjectReference
from orchestr8.error_boundary import UNFORESEEN_ERROR, ErrorBoundary
from orchestr8.errors import Orchestr8Error
from orchestr8.master.state.batches import TransactionStep, put, transaction, unchanged
from orchestr8.store.command import ABSENT, Compare, Key, Put, Txn
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds
from orchestr8.util.names import NameGenerator

_FLOOD_EVENTS = limits.EVENTS_KEPT * 5 // 4
MESSAGE_CHARS = 1_024  # Kubernetes' limit on the length of an event message
# A controller repeats FAILED_RECONCILE while it cannot write, and records RECONCILED when it can again.
FAILED_RECONCILE, RECONCILED = "FailedReconcile", "Reconciled"
FAILED_RECONCILE_PREFIX = "Cannot apply changes: "
FAILED_RECONCILE_INTERVAL_SECONDS = 60.0
# Where one of our controllers replaces two in Kubernetes, maps (controller, kind) to the second controller's name.
_COMPONENTS = {("replicaset-controller", "ReplicationController"): "replication-controller"}
# Nodes repeat these while a problem lasts or a container restarts, and their messages can contain sizes, durations or
# times. Other events stay separate, because a number may be all that identifies their subject, such as a snapshot.
_MEASURED_REASONS = frozenset(
    {
        *("Failed", "FailedCreatePodSandBox", "FailedMount", "FailedPostStartHook", "FreeDiskSpaceFailed"),
        *("Pulled", "SnapshotFailed", "Unhealthy", "VolumeFailedDelete"),
    }
)
_NUMBER = re.compile(r"(?<![^\s(\[=])[0-9][0-9.:TZ-]*")  # only at the start of a word, unlike in data-1 or web:2


def event_name(report: EventReport, component: str, host: str) -> str:
    """Return the name of the Event for this report. Repetitions of a report get the same name."""
    regarding, message = report.regarding, report.message[:MESSAGE_CHARS]
    if host and report.reason in _MEASURED_REASONS:
        message = _NUMBER.sub("0", message)
    digest = hashlib.blake2b(
        "\0".join((regarding.uid, regarding.field_path, report.type, report.reason, message, component, host)).encode(),
        digest_size=8,
    ).hexdigest()
    return f"{regarding.name[:236]}.{digest}"


def event_write(
    view: View, report: EventReport, *, component: str, host: str, now: dt.datetime, uid: str
) -> TransactionStep | None:
    """Return the step that creates the Event with ``uid``, or updates its count and message if it exists.

    Return None if the namespace is missing or being deleted. Routine Events of pods are also dropped while they
    arrive faster than they expire, because they would otherwise fill the store.
    """
    regarding = report.regarding
    if (regarding.kind, report.type) == ("Pod", "Normal") and view.count("Event") > _FLOOD_EVENTS:
        return None
    namespace = regarding.namespace or "default"
    stored_namespace = view.get(Namespace, "", namespace)
    if stored_namespace is None or stored_namespace.metadata.deletion_timestamp is not None:
        return None
    message = report.message[:MESSAGE_CHARS]
    name = event_name(report, component, host)
    key = Key("Event", namespace, name)
    timestamp = to_seconds(now)
    existing = view.get(Event, namespace, name)
    if existing is not None:
        counted = msgspec.structs.replace(
            existing, message=message, count=(existing.count or 1) + 1, last_timestamp=timestamp
        )
        return TransactionStep((unchanged(existing),), (put(counted),))
    event = Event(
        metadata=ObjectMeta(name=name, namespace=namespace, uid=uid, creation_timestamp=timestamp),
        involved_object=ObjectReference(
            api_version=regarding.api_version,
            kind=regarding.kind,
            name=regarding.name,
            namespace=regarding.namespace or None,
            uid=regarding.uid or None,
            field_path=regarding.field_path or None,
        ),
        type=report.type,
        reason=report.reason,
        message=message,
        count=1,
        event_time=timestamp,  # events.k8s.io clients reject an event without it
        first_timestamp=timestamp,
        last_timestamp=timestamp,
        source=EventSource(component=component, host=host or None),
        reporting_component=component,
        reporting_instance=host,
    )
    return TransactionStep((Compare(key, ABSENT),), (Put(key, codec.encode(event)),))


def record_events(view: View, notes: Iterable[tuple[str, PlannedEvent]], now: datetime, names: NameGenerator) -> Txn:
    """Return one transaction that records all ``notes``, given as (controller name, event) pairs.

    The transaction is empty if there is nothing to record. Duplicates within ``notes`` are counted once.
    """
    steps: dict[Key, TransactionStep] = {}
    for controller, note in notes:
        component = _COMPONENTS.get((controller, note.regarding.kind), controller)
        report = EventReport(_regarding(note.regarding), note.type, note.reason, note.message)
        step = event_write(view, report, component=component, host="", now=now, uid=names.uid())
        if step is not None:
            steps[step.writes[0].key] = step
    return transaction(names.uid(), list(steps.values()))


async def report_error(
    propose: Callable[[Txn], Awaitable[object]],
    view: View,
    key: Key,
    component: str,
    message: str,
    now: datetime,
    names: NameGenerator,
) -> None:
    """Record the message of an error boundary as an event on the object. If that fails, the next attempt reports it."""
    if (stored := view.stored(*key)) is not None:
        event = PlannedEvent(stored.obj, "Warning", UNFORESEEN_ERROR, message)
        with ErrorBoundary("an error report", key="/".join(key)), contextlib.suppress(Orchestr8Error):
            await propose(record_events(view, [(component, event)], now, names))


def _regarding(obj: Object) -> EventSubject:
    meta = obj.metadata
    return EventSubject(
        kind=obj.kind, name=meta.name, namespace=meta.namespace, uid=meta.uid, api_version=obj.api_version
    )
