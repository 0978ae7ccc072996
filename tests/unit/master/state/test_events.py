"""Tests of the source component of recorded events."""

from __future__ import annotations

from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.workloads.replication_controller import ReplicationController
from orchestr8.master.state.events import record_events
from orchestr8.store.plan import PlannedEvent
from tests.support.controllers.cluster import World, replica_set


def test_replication_controller_events_use_the_kubernetes_component_name() -> None:
    world = World()
    owners = replica_set(), ReplicationController(metadata=ObjectMeta(name="old", namespace="default"))
    notes = [("replicaset-controller", PlannedEvent(each, "Normal", "SuccessfulCreate", "made")) for each in owners]
    txn = record_events(world.view, notes, world.now.wall, world.names)
    sources = [codec.decode("Event", write.data).source.component for write in txn.writes]
    assert sources == ["replicaset-controller", "replication-controller"]
