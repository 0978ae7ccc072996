"""Tests that a restore through the log is atomic, and identical on every master."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.errors import CorruptState, Expired
from orchestr8.store import staging
from orchestr8.store.command import Command, LeaderClaim, StageChunk, SwapState
from orchestr8.store.state import State
from orchestr8.store.stored import DecodedCache
from tests.support.store.build import config_map, expect, filled, pod, put, run, txn


def old() -> State:
    """Return the state that the backup holds."""
    state = filled(pod("a", node="n1"), *(config_map(f"c{number}", key="x" * 300) for number in range(4)))
    run(state, LeaderClaim("c1", "m1"), txn(put(pod("b")), request_id="then"))
    return state


def present() -> State:
    """Return the state that is replaced: other objects, other revisions, another leader."""
    state = filled(pod("new", node="n2"), config_map("c1", key="changed"), *(pod(f"p{number}") for number in range(9)))
    run(state, LeaderClaim("c9", "m2"), LeaderClaim("c10", "m3"), txn(put(pod("z")), request_id="now"))
    return state


def chunks_of(state: State) -> list[bytes]:
    """Return several chunks, so that their order matters."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 700)
        return list(state.dump_for_backup())


def staged(chunks: Sequence[bytes], restore_id: str = "r1") -> list[Command]:
    return [StageChunk(f"{restore_id}/{number}", restore_id, number, chunk) for number, chunk in enumerate(chunks)]


def restore(state: State, chunks: Sequence[bytes], digest: str, restore_id: str = "r1") -> str:
    """Restore the chunks and return the error of the last step, or "" on success."""
    results = run(state, *staged(chunks, restore_id), SwapState(f"{restore_id}/swap", restore_id, len(chunks), digest))
    return results[-1].error


def objects(state: State) -> list[bytes]:
    return [stored.json for kind in ("Pod", "ConfigMap") for stored in state.view().stored_list(kind)]


def test_a_restore_replaces_all_objects_and_keeps_the_leader() -> None:
    state = present()
    before = state.revision
    assert restore(state, chunks_of(old()), old().digest()) == ""
    assert objects(state) == objects(old())
    assert state.view().pods_on("n1") and not state.view().pods_on("n2")
    assert (state.claim, state.leader, state.count) == (2, "m3", old().count)
    assert state.revision == before + limits.RESTORE_REVISIONS


def test_restore_expires_every_watch() -> None:
    state = present()
    before = state.revision
    restore(state, chunks_of(old()), old().digest())
    for revision in (0, 3, before, before + 1):
        with pytest.raises(Expired):
            state.since(revision)
    run(state, txn(put(pod("later"))))
    assert [change.key.name for change in state.since(state.revision - 1)] == ["later"]


def test_preconditions_from_before_a_restore_are_still_enforced() -> None:
    state = present()
    changed = state.view().stored("ConfigMap", "default", "c1")
    assert changed is not None
    restore(state, chunks_of(old()), old().digest())
    (stale,) = run(state, txn(put(config_map("c1")), compares=(expect(config_map("c1"), changed.revision + 100),)))
    (gone,) = run(state, txn(put(pod("new")), compares=(expect(pod("new"), 1),)))
    (again,) = run(state, txn(put(pod("z")), request_id="now"))
    assert (stale.error, gone.error, again.error) == ("Conflict", "NotFound", "")
    assert state.view().stored("Pod", "default", "z") is None, "a retry of what was applied before is not applied twice"


def test_restored_state_can_be_restored_again() -> None:
    state = present()
    assert restore(state, chunks_of(old()), old().digest()) == ""
    second = state.digest()
    kept = chunks_of(state)
    run(state, txn(put(pod("after"))))
    assert restore(state, kept, second, "r2") == ""
    assert objects(state) == objects(old())


@pytest.mark.parametrize("harm", ["lost", "doubled", "swapped", "flipped", "short", "foreign"])
def test_damaged_backup_changes_nothing(harm: str) -> None:
    chunks = chunks_of(old())
    assert len(chunks) > 4
    bad = list(chunks)
    match harm:
        case "lost":
            del bad[2]
        case "doubled":
            bad.insert(2, bad[2])
        case "swapped":
            bad[1], bad[2] = bad[2], bad[1]
        case "flipped":
            bad[2] = bad[2][:-5] + bytes([bad[2][-5] ^ 1]) + bad[2][-4:]
        case "short":
            bad = bad[:-1]
        case "foreign":
            bad[2] = chunks_of(present())[2]
    state = present()
    before = objects(state), state.revision
    assert restore(state, bad, old().digest()) in ("CorruptState", "Conflict")
    assert (objects(state), state.revision) == before
    (again,) = run(state, SwapState("again", "r1", len(chunks), old().digest()))
    assert again.error == "Conflict", "what was staged is gone"


def test_digest_mismatch_changes_nothing() -> None:
    state = present()
    before = objects(state), state.revision
    assert restore(state, chunks_of(old()), present().digest()) == "CorruptState"
    assert (objects(state), state.revision) == before


@pytest.mark.parametrize("ender", [LeaderClaim("c11", "m1"), StageChunk("r2/0", "r2", 0, chunks_of(old())[0])])
def test_new_leader_or_another_restore_aborts_a_restore(ender: Command) -> None:
    chunks = chunks_of(old())
    state = present()
    run(state, *staged(chunks)[:3], ender)
    before = objects(state)
    results = run(state, *staged(chunks)[3:], SwapState("swap", "r1", len(chunks), old().digest()))
    assert {result.error for result in results} == {"Conflict"}
    assert objects(state) == before


def test_repeated_step_is_applied_once() -> None:
    chunks = chunks_of(old())
    state = present()
    for step in staged(chunks):
        assert [result.error for result in run(state, step, step)] == ["", ""]
    swap = SwapState("swap", "r1", len(chunks), old().digest())
    first, second = run(state, swap, swap)
    assert first == second and not first.error


def test_staged_chunks_are_part_of_the_digest() -> None:
    chunks = chunks_of(old())
    state, other = present(), present()
    assert state.digest() == other.digest()
    run(state, *staged(chunks)[:2])
    run(other, *(StageChunk(step.request_id, step.restore_id, step.number, step.chunk) for step in staged(chunks)[:1]))
    run(other, StageChunk("r1/1", "r1", 1, chunks[2]))
    assert state.digest() != other.digest()


def test_restore_above_the_store_limits_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    chunks, state = chunks_of(old()), present()
    monkeypatch.setattr(limits, "STAGED_BYTES", 1_000)
    before = objects(state)
    results = run(state, *staged(chunks))
    assert "LimitExceeded" in {result.error for result in results}
    monkeypatch.setattr(limits, "STAGED_BYTES", 1_000_000)
    monkeypatch.setattr(limits, "STORE_OBJECTS", 2)
    results = run(state, *staged(chunks, "r2"))
    assert "LimitExceeded" in {result.error for result in results}
    assert objects(state) == before


def test_backup_excludes_staged_data_and_restore_rejects_it() -> None:
    state = present()
    run(state, *staged(chunks_of(old()))[:3])
    assert State.load(state.dump_for_backup()).digest() == present_with_requests().digest()
    nested = list(state.dump())
    fresh = staging.StagedRestore("r2", DecodedCache(), lambda *_: None)
    with pytest.raises(CorruptState):
        for number, chunk in enumerate(nested):
            fresh.add(number, chunk)


def present_with_requests() -> State:
    """Return ``present`` with the same requests remembered and without anything staged."""
    state = present()
    run(state, *staged(chunks_of(old()))[:3], LeaderClaim("", "m3"))
    state.claim -= 1
    return state


def test_new_cluster_from_a_backup_starts_past_all_old_revisions() -> None:
    state = State.load(old().dump_for_backup())
    state.begin_new_history()
    assert objects(state) == objects(old())
    assert state.revision == old().revision + limits.RESTORE_REVISIONS
    with pytest.raises(Expired):
        state.since(old().revision)


def test_leader_gets_a_new_claim_when_a_term_number_repeats() -> None:
    """The new log restarts its term numbers, and a claim's request id consists of the master and the term."""
    state = State.load(old().dump_for_backup())
    state.begin_new_history()
    (claimed,) = run(state, LeaderClaim("c1", "m1"))
    (led,) = run(state, txn(put(config_map("by-the-leader")), claim=claimed.claim))
    assert claimed.claim > old().claim and not led.error
    (again,) = run(state, txn(put(pod("b")), request_id="then"))
    assert again.revision == old().revision, "a request that the backup holds is not applied twice"


@st.composite
def histories(draw: st.DrawFn) -> list[Command]:
    """Generate complete and incomplete restores, interleaved with writes and claims that may repeat."""
    commands: list[Command] = []
    for number in range(draw(st.integers(1, 3))):
        source = draw(st.sampled_from((old, present)))()
        chunks = chunks_of(source)
        steps = [*staged(chunks, f"r{number}"), SwapState(f"swap{number}", f"r{number}", len(chunks), source.digest())]
        if draw(st.booleans()):
            del steps[draw(st.integers(0, len(steps) - 1))]
        commands += steps
    others: list[Command] = [LeaderClaim("", "m2"), LeaderClaim("x", "m1")]
    others += [txn(put(config_map(f"c{number}", key="v" * number)), request_id=f"t{number}") for number in range(4)]
    others.append(StageChunk("", "r0", draw(st.integers(0, 3)), draw(st.binary(max_size=40))))
    for other in draw(st.lists(st.sampled_from(others), max_size=6)):
        commands.insert(draw(st.integers(0, len(commands))), other)
    return commands


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(histories(), st.data())
def test_masters_agree_regardless_of_batching_and_restarts(commands: list[Command], data: st.DataObject) -> None:
    """One master applies commands singly, one in batches, and one restarts from snapshots in between."""
    single, batched, restarted = present(), present(), present()
    place = 0
    while place < len(commands):
        size = data.draw(st.integers(1, 6))
        batch = commands[place : place + size]
        results = [result for command in batch for result in run(single, command)]
        assert run(batched, *batch) == results
        for command in batch:
            run(restarted, command)
            if data.draw(st.booleans()):
                restarted = State.load(restarted.dump())
        assert single.digest() == batched.digest() == restarted.digest()
        place += size
    assert objects(single) == objects(batched) == objects(restarted)
    assert isinstance(single.view().list(ConfigMap), list)
