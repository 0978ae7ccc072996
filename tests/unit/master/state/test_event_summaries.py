"""Tests of the search for an object's events."""

from __future__ import annotations

from unittest.mock import Mock

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.events import Event
from orchestr8.api.meta import ObjectMeta, ObjectReference
from orchestr8.master.state import event_summaries
from tests.support.nodes.fakes import FakeStore


def event(namespace: str, name: str, uid: str) -> Event:
    return Event(metadata=ObjectMeta(name=name, namespace=namespace), involved_object=ObjectReference(uid=uid))


def test_search_reads_only_the_namespace_of_its_subject_and_sees_new_events(monkeypatch):
    def find() -> list[str]:
        return [each.metadata.name for each in event_summaries.events_about(store.view(), subject)]

    store, subject = FakeStore(), ConfigMap(metadata=ObjectMeta(name="a", namespace="shop", uid="a"))
    store.put(event("shop", "first", "a"), event("shop", "other", "b"), event("blog", "foreign", "a"))
    monkeypatch.setattr(event_summaries, "_summarize", summarize := Mock(wraps=event_summaries._summarize))
    assert find() == find() == ["first"] and summarize.call_count == 2
    store.put(event("shop", "second", "a"))
    assert find() == ["first", "second"]
