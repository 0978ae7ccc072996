"""Tests that a flood of Events neither fills the store nor hides warnings."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.core.events import Event, EventReport, EventSubject
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cleanup.expiry import Events
from orchestr8.master.state.events import event_write
from tests.support.nodes.fakes import FakeStore

NOW = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)


def test_flood_drops_routine_events_of_pods_and_expires_the_oldest():
    store, names = FakeStore(), [f"event-{number}" for number in range(6_300)]
    store.put(Namespace(metadata=ObjectMeta(name="default")))

    def is_recorded(kind, type_):
        report = EventReport(EventSubject(kind, "web", "default", "uid"), type_, "Reason", "message")
        return event_write(store.view(), report, component="kubelet", host="w1", now=NOW, uid="uid") is not None

    assert is_recorded("Pod", "Normal")
    store.put(*(Event(metadata=ObjectMeta(name=name, namespace="default", creation_timestamp=NOW)) for name in names))
    assert not is_recorded("Pod", "Normal")
    assert is_recorded("Pod", "Warning") and is_recorded("Deployment", "Normal")
    (key,) = Events.all_keys(store.view())
    plan = Events.decide(store.view(), key, Moment(NOW, 0))
    assert ([each.obj.metadata.name for each in plan.writes], plan.wake_at) == (names[:500], NOW)
