"""Tests of the source component of recorded events, and of which reports count as repetitions."""

from __future__ import annotations

import pytest

from orchestr8.api.core.events import Event, EventReport, EventSubject
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.workloads.replication_controller import ReplicationController
from orchestr8.master.state.events import event_write, record_events
from orchestr8.store.plan import PlannedEvent
from tests.support.controllers.cluster import World, replica_set


def test_replication_controller_events_use_the_kubernetes_component_name() -> None:
    world = World()
    owners = replica_set(), ReplicationController(metadata=ObjectMeta(name="old", namespace="default"))
    notes = [("replicaset-controller", PlannedEvent(each, "Normal", "SuccessfulCreate", "made")) for each in owners]
    txn = record_events(world.view, notes, world.now.wall, world.names)
    sources = [codec.decode("Event", write.data).source.component for write in txn.writes]
    assert sources == ["replicaset-controller", "replication-controller"]


def recorded(reason: str, messages: tuple[str, ...], host: str = "w1") -> set[tuple[str, int]]:
    world = World()
    for message in messages:
        report = EventReport(EventSubject("Node", "w1", uid="w1"), "Warning", reason, message)
        step = event_write(world.view, report, component="kubelet", host=host, now=world.now.wall, uid="uid")
        world.put(codec.decode("Event", step.writes[0].data))
    return {(event.message, event.count) for event in world.view.list(Event)}


@pytest.mark.parametrize(
    ("reason", "text", "values"),
    [
        ("FreeDiskSpaceFailed", "The image file system is {} more bytes", ("86 % full; 999", "91 % full; 12345")),
        ("FailedMount", "cannot reserve 64 MiB for the volume (the node has {} MiB free)", ("12", "9")),
        ("Failed", "the transfer of sha256:12ab stopped after {} bytes", ("0", "4096")),
        ("Pulled", 'Successfully pulled image "web:1" in {0}s ({0}s including waiting).', ("0.512", "11.003")),
        ("Unhealthy", "Readiness probe failed: [{}] not ready", ("2026-01-31T23:59:59Z", "2026-02-01T00:00:09Z")),
    ],
)
def test_new_measurement_updates_the_event(reason: str, text: str, values: tuple[str, str]) -> None:
    first, second = map(text.format, values)
    assert recorded(reason, (first, second)) == {(second, 2)}


@pytest.mark.parametrize(
    ("reason", "messages", "host"),
    [
        ("FailedMount", ("claim data-1 is missing", "claim data-2 is missing"), "w1"),
        ("Pulled", ('Successfully pulled image "web:1"', 'Successfully pulled image "web:2"'), "w1"),
        ("SnapshotDeleted", ("Deleted the snapshot of 10:00 UTC", "Deleted the snapshot of 11:00 UTC"), "w1"),
        ("Failed", ("revision 1 failed", "revision 2 failed"), ""),
    ],
)
def test_number_that_identifies_something_gets_its_own_event(reason: str, messages: tuple[str, str], host: str) -> None:
    assert recorded(reason, messages, host) == {(message, 1) for message in messages}
