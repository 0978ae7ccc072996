"""Tests of a node's assignments: full snapshots, chunks, incremental changes and persistence."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import BadRequest, CorruptState
from orchestr8.worker.agent.assignments import Assignments, load
from tests.support.agent.world import pod


def conf(name: str, value: str = "") -> ConfigMap:
    return ConfigMap(metadata=ObjectMeta(name=name, namespace="default"), data={"value": value})


def full(*objects: Any, revision: int = 5, more: bool = False) -> dict[str, Any]:
    items = [{"kind": obj.kind, "data": codec.encode(obj)} for obj in objects]
    return {"full": True, "revision": revision, "objects": items, "more": more}


def test_snapshot_replaces_assignments_and_changes_update_them() -> None:
    first = Assignments().accept(full(pod("a"), conf("c"), revision=5))
    assert (first.revision, set(first.pods())) == (5, {"uid-a"})
    put = [{"kind": "Pod", "data": codec.encode(pod("b"))}]
    second = first.accept({"revision": 7, "put": put, "gone": [("Pod", "default", "a"), ("Pod", "default", "never")]})
    assert (second.revision, set(second.pods())) == (7, {"uid-b"})
    assert second.config_map("default", "c") is not None and second.config_map("default", "d") is None
    assert second.accept(full(pod("z"), revision=9)).objects.keys() == {("Pod", "default", "z")}


def test_chunked_snapshot_applies_only_after_the_last_chunk() -> None:
    before = Assignments().accept(full(pod("old")))
    half = before.accept(full(pod("a"), more=True))
    assert set(half.pods()) == {"uid-old"} and half.pending is not None
    item = {"kind": "Pod", "data": codec.encode(pod("b"))}
    whole = half.accept({"revision": 6, "objects": [item]})
    assert set(whole.pods()) == {"uid-a", "uid-b"} and whole.pending is None
    assert set(half.accept(full(pod("c"))).pods()) == {"uid-c"}, "a full set may start anew at any time"


def test_unknown_kinds_from_a_newer_master_are_ignored() -> None:
    assert Assignments().accept({"full": True, "objects": [{"kind": "Novelty", "data": b"{}"}]}).objects == {}


def unreadable(name: str, uid: str) -> dict[str, Any]:
    data = msgspec.json.encode({"metadata": {"name": name, "namespace": "default", "uid": uid}, "spec": 3})
    return {"kind": "Pod", "data": data}


def test_undecodable_object_does_not_block_other_changes() -> None:
    known = Assignments().accept(full(pod("a"), pod("b"), pod("c"), conf("c")))
    news = {"kind": "ConfigMap", "data": codec.encode(conf("c", "new"))}
    put = [unreadable("a", "uid-a"), unreadable("b", "another"), news]
    changed = known.accept({"revision": 7, "put": put, "gone": [("Pod", "default", "c")]})
    assert set(changed.pods()) == {"uid-a"}, "what is known of a pod stays, but not for another of its name"
    assert changed.config_map("default", "c") == conf("c", "new")
    assert set(changed.undecodable) == {("Pod", "default", "a"), ("Pod", "default", "b")}
    whole = changed.accept({"full": True, "revision": 8, "objects": put})
    assert set(whole.pods()) == {"uid-a"}, "a whole set of a newer master ends no pod that runs"
    assert not whole.accept(full(conf("c"))).undecodable


def test_object_without_readable_metadata_is_rejected() -> None:
    with pytest.raises(BadRequest):
        Assignments().accept({"full": True, "objects": [{"kind": "Pod", "data": b'{"spec": 3}'}]})


@given(st.dictionaries(st.text("abc", min_size=1, max_size=3), st.text(max_size=10), max_size=5), st.integers(0, 2**40))
def test_dump_and_load_round_trip(values: dict[str, str], revision: int) -> None:
    made = Assignments().accept(full(*(conf(name, value) for name, value in values.items()), revision=revision))
    assert load(made.dump()) == made


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x01", b"\x80", Assignments().dump()[:-3]])
def test_corrupt_file_raises_corrupt_state(data: bytes) -> None:
    with pytest.raises(CorruptState):
        load(data)


def test_dump_encodes_only_what_has_changed_since_the_last_one(monkeypatch) -> None:
    first, encoded = Assignments().accept(full(conf("kept"), conf("changed"), conf("gone"))), {}
    put = full(conf("changed", "new"))["objects"]
    second = first.accept({"revision": 7, "put": put, "gone": [("ConfigMap", "default", "gone")]})
    first.dump(encoded)
    monkeypatch.setattr(codec, "encode", encode := Mock(wraps=codec.encode))
    assert load(second.dump(encoded)) == second
    assert encode.call_count == 1 and encoded.keys() == second.objects.keys()
