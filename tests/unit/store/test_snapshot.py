from __future__ import annotations

import gc
import weakref

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import CorruptState, Expired
from orchestr8.store import snapshot
from orchestr8.store.command import LeaderClaim
from orchestr8.store.state import State, StateLoader
from tests.support.store.build import config_map, filled, owned, pod, put, run, txn


def whole() -> State:
    state = filled(pod("a", node="n1"), config_map("c", key="value"))
    run(state, LeaderClaim("c1", "m1"), txn(put(pod("b")), request_id="r1"))
    return state


def test_snapshot_round_trips() -> None:
    state = whole()
    loaded = State.load(state.dump())
    assert (loaded.revision, loaded.claim, loaded.leader) == (3, 1, "m1")
    assert loaded.view().list(Pod) == state.view().list(Pod)
    assert loaded.view().pods_on("n1") == state.view().pods_on("n1")
    assert run(loaded, txn(put(pod("z")), request_id="r1")) == run(state, txn(put(pod("z")), request_id="r1"))


def test_dump_is_a_point_in_time_snapshot() -> None:
    state = whole()
    digest = state.digest()
    chunks = state.dump()
    first = next(chunks)
    run(state, txn(put(pod("late"))))
    assert State.load([first, *chunks]).digest() == digest


def test_chunks_stay_small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 2_000)
    state = filled(*(config_map(f"c{number}", text="x" * 900) for number in range(10)))
    chunks = list(state.dump())
    assert max(map(len, chunks)) < 3_000
    monkeypatch.setattr(snapshot, "OBJECTS_PER_CHUNK", 1)
    assert len(list(state.dump())) == len(["head", "end"]) + 10
    assert len(State.load(state.dump()).view().list(ConfigMap)) == 10


def test_a_loaded_state_has_no_history_before_its_revision() -> None:
    loaded = State.load(whole().dump())
    assert list(loaded.since(3)) == []
    with pytest.raises(Expired):
        loaded.since(2)


@given(st.integers(0, 10), st.integers(0, 5_000), st.integers(1, 255))
def test_any_flipped_bit_is_detected(chunk: int, place: int, flip: int) -> None:
    chunks = [bytearray(each) for each in whole().dump()]
    damaged = chunks[chunk % len(chunks)]
    damaged[place % len(damaged)] ^= flip
    with pytest.raises(CorruptState):
        State.load(map(bytes, chunks))


@pytest.mark.parametrize("lost", [0, 1, 2, 3])
def test_missing_chunk_is_detected(lost: int) -> None:
    chunks = list(whole().dump())
    assert len(chunks) == 4
    del chunks[lost]
    with pytest.raises(CorruptState):
        State.load(chunks)


def test_trailing_chunks_and_arbitrary_bytes_are_rejected() -> None:
    chunks = list(whole().dump())
    for bad in ([*chunks, chunks[1]], [], [b"\xc1"], [b""], [chunks[1], *chunks]):
        with pytest.raises(CorruptState):
            State.load(bad)


def test_format_mismatch_error_names_the_format(monkeypatch: pytest.MonkeyPatch) -> None:
    chunks = list(whole().dump())
    monkeypatch.setattr(snapshot, "FORMAT", 2)
    with pytest.raises(CorruptState, match="format 1"):
        State.load(chunks)


def test_unchanged_objects_are_shared_with_the_replaced_state() -> None:
    state = filled(config_map("same"), config_map("newer", a="1"))
    before = State.load(state.dump())
    run(state, txn(put(config_map("newer", a="2"))))
    loader = StateLoader(before)
    for chunk in state.dump():
        loader.feed(chunk)
    loaded = loader.finish()
    loaded_view, known = loaded.view(), before.view()
    assert loaded_view.stored("ConfigMap", "default", "same") is known.stored("ConfigMap", "default", "same")
    assert loaded.digest() == state.digest()
    newer = known.get(ConfigMap, "default", "newer")
    assert newer is not None and newer.data == {"a": "1"}, "the state that is replaced stays what it was"


def test_stored_objects_are_not_tracked_by_the_garbage_collector() -> None:
    state = filled(pod("a", node="n1", owner_references=owned("u")))
    stored = state.view().stored("Pod", "default", "a")
    assert stored is not None and not gc.is_tracked(stored) and not gc.is_tracked(stored.obj)


def test_unreferenced_state_is_freed_without_the_garbage_collector() -> None:
    state = filled(*(config_map(f"n{number}") for number in range(3)))
    index = weakref.ref(state._decoded)
    gc.disable()
    try:
        del state
        assert index() is None
    finally:
        gc.enable()
