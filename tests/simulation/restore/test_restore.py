"""Tests that a restore is atomic for a few seeds, and that the checker detects violations."""

from __future__ import annotations

import functools

import pytest

from orchestr8 import limits
from orchestr8.store.command import Result, SwapState
from orchestr8.store.state import State
from tests.simulation.restore.run import Seen, judge, run
from tests.simulation.story import Violation
from tests.support.seeds import seeds

life = functools.cache(run)


@pytest.mark.parametrize("seed", seeds(12))
def test_a_restore_is_complete_or_has_changed_nothing(seed: int) -> None:
    try:
        seen = life(seed)
    except BaseException as error:
        error.add_note(f"replay: .venv/bin/python -m tests.simulation.restore {seed}")
        raise
    assert len(seen.acknowledged) >= 20


def test_seeds_cover_both_outcomes_and_many_crashes() -> None:
    lives = [life(seed) for seed in range(12)]
    assert {seen.complete for seen in lives} == {True, False}
    assert sum(seen.kills for seen in lives) >= 12


def test_a_swap_that_leaves_the_present_objects_in_place_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    whole = State._swap

    def mixing(state: State, command: SwapState) -> Result:
        present = state._index.all_objects()
        result = whole(state, command)
        for stored in present:
            if state._index.get(*stored.key) is None:
                state._index.put(stored)
        return result

    monkeypatch.setattr(State, "_swap", mixing)
    with pytest.raises(ExceptionGroup) as caught:
        for seed in range(12):
            run(seed)
    assert caught.group_contains(Violation, match="neither in the backup")


AFTER = limits.RESTORE_REVISIONS + 7


@pytest.mark.parametrize(
    "seen, restored, revision, complaint",
    [
        (Seen("done"), {"old": 1}, 9, "was done, but"),
        (Seen("refused"), {"old": 1}, AFTER, "was refused, but"),
        (Seen("unknown", acknowledged={"w": 5}), {"old": 1}, 9, "w was acknowledged at 5"),
        (Seen("unknown", acknowledged={"w": 5}, tried={"w"}), {"old": 1, "w": 5}, AFTER, "neither in the backup"),
        (Seen("done", acknowledged={"w": AFTER}), {"old": 1}, AFTER, "w was acknowledged"),
        (Seen("done"), {"old": 2}, AFTER, "not as it was"),
        (Seen("done"), {"old": 1, "x": 3}, AFTER, "nobody wrote"),
    ],
)
def test_checker_detects_an_inconsistent_restore(
    seen: Seen, restored: dict[str, int], revision: int, complaint: str
) -> None:
    with pytest.raises(Violation, match=complaint):
        judge(seen, restored, {"old": 1}, revision)
