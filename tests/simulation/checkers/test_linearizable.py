"""Tests of the linearizability checker with invalid, valid and undecidable histories."""

from __future__ import annotations

import math
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.simulation.checkers.history import History, Op, dump, load
from tests.simulation.checkers.linearizable import check


def op(kind: str, started: float, ended: float = math.inf, **fields: object) -> Op:
    outcome = fields.pop("outcome", "ok" if ended < math.inf else "unknown")
    return Op(client="c", key="k", kind=kind, started=started, ended=ended, outcome=outcome, **fields)  # type: ignore[arg-type]


def write(started: float, ended: float, value: str, revision: int | None = None, **fields: object) -> Op:
    return op("write", started, ended, value=value, revision=revision, **fields)


def read(started: float, ended: float, value: str | None, revision: int) -> Op:
    return op("read", started, ended, value=value, revision=revision)


WRONG = {
    "a stale read": [write(0, 1, "a", 1), write(2, 3, "b", 2), read(4, 5, "a", 1)],
    "a lost write": [write(0, 1, "a", 1), read(2, 3, None, 0)],
    "a lost overwrite": [write(0, 1, "a", 1), write(2, 3, "b", 2), read(4, 5, "b", 2), read(6, 7, "a", 1)],
    "a double apply": [write(0, 1, "a", 1), write(2, 3, "b", 2), read(4, 5, "a", 3)],
    "a double apply of an unanswered write": [
        write(0, math.inf, "a"),
        read(1, 2, "a", 1),
        write(3, 4, "b", 2),
        read(5, 6, "a", 3),
    ],
    "a double apply that moved the revision": [write(0, 1, "a", 1), read(2, 3, "a", 2)],
    "a write that surely failed and is there": [write(0, 1, "a", None, outcome="failed"), read(2, 3, "a", 1)],
    "two that won one comparison": [
        write(0, 1, "a", 1),
        op("cas", 2, 3, value="b", expected=1, revision=2),
        op("cas", 2, 3, value="c", expected=1, revision=3),
    ],
    "a comparison refused that fits": [write(0, 1, "a", 1), op("cas", 2, 3, value="b", expected=1, revision=0)],
    "two creators": [
        op("cas", 0, 1, value="a", expected=0, revision=1),
        op("cas", 0, 1, value="b", expected=0, revision=2),
    ],
    "a deleted object that comes back": [write(0, 1, "a", 1), op("delete", 2, 3, revision=2), read(4, 5, "a", 1)],
    "two deletes of one object": [write(0, 1, "a", 1), op("delete", 2, 5, revision=2), op("delete", 2, 5, revision=3)],
    "revisions against real time": [write(0, 1, "a", 2), write(2, 3, "b", 1)],
    "one revision for two writes": [write(0, 3, "a", 1), write(0, 3, "b", 1)],
    "a read of what was never written": [read(0, 1, "x", 1)],
    "a read before the write began": [read(0, 1, "a", 1), write(2, 3, "a", 1)],
    "two readers who disagree on the order": [
        write(0, 9, "a", 1),
        write(0, math.inf, "b"),
        read(1, 2, "b", 2),
        read(3, 4, "a", 1),
    ],
}

RIGHT = {
    "nothing": [],
    "overlapping calls in either order": [write(0, 9, "a", 2), write(0, 9, "b", 1), read(3, 9, "b", 1)],
    "an unanswered write that happened": [write(0, math.inf, "a"), read(5, 6, None, 0), read(7, 8, "a", 1)],
    "an unanswered write that never happened": [write(0, math.inf, "a"), read(5, 6, None, 0)],
    "a comparison refused because of an unanswered write": [
        write(0, 1, "a", 1),
        write(2, math.inf, "b"),
        op("cas", 3, 4, value="c", expected=1, revision=0),
    ],
    "an unanswered delete explains an absence": [write(0, 1, "a", 1), op("delete", 2), read(3, 4, None, 0)],
    "refused, then created": [
        op("cas", 0, 1, value="a", expected=-1, revision=0),
        op("cas", 2, 3, value="b", expected=0, revision=1),
        op("cas", 4, 5, value="c", expected=0, revision=0),
        op("delete", 6, 7, revision=2),
        op("delete", 8, 9, revision=0),
    ],
}


@pytest.mark.parametrize("what", WRONG)
def test_invalid_history_is_rejected(what: str) -> None:
    verdict = check(WRONG[what])
    assert verdict.outcome == "violated"
    assert "> [" in verdict.story and verdict.key == "k"


@pytest.mark.parametrize("what", RIGHT)
def test_valid_history_is_accepted(what: str) -> None:
    assert check(RIGHT[what]).holds, check(RIGHT[what]).story


def test_one_bad_key_among_good_ones_is_found() -> None:
    good = [Op(client="c", key="a", kind="read", started=0, ended=1, outcome="ok", revision=0)]
    assert check(good + WRONG["a stale read"]).key == "k"


def test_search_that_hits_the_step_limit_does_not_pass() -> None:
    many = [write(-2, -1, "first", 1)] + [op("cas", 0, value=f"v{number}", expected=number) for number in range(1, 40)]
    verdict = check([*many, read(50, 51, "other", 99)], steps_max=1_000)
    assert verdict.outcome == "gave up"
    assert not verdict.holds


def register_history(random: Random, calls: int) -> list[Op]:
    """Generate a history of a correct register: each call takes effect between its start and its end."""
    history = History()
    value, revision, top, known = None, 0, 0, 0
    moments = sorted(random.uniform(0, calls / 2) for _ in range(calls))
    for number, moment in enumerate(moments):
        kind = random.choice(["read", "write", "cas", "delete"])
        expected = random.choice([0, -1, known]) if kind == "cas" else None
        started = moment - random.uniform(0, 3)
        call = history.begin(
            f"c{number}", "k", kind, started, f"v{number}" if kind in ("write", "cas") else None, expected
        )
        ends = moment + random.uniform(0, 3)
        if random.random() < 0.1 and kind != "read":
            if random.random() < 0.5:
                continue  # never applied, never answered
            ends = math.inf
        if kind == "read":
            call.ok(ends, revision, value)
            known = revision
            continue
        there = value is not None
        fits = {"write": True, "delete": there}.get(kind, {0: not there, -1: there}.get(expected, revision == expected))  # type: ignore[arg-type]
        if fits:
            top += 1
            value, revision = (None, 0) if kind == "delete" else (f"v{number}", top)
        if ends < math.inf:
            call.ok(ends, top) if fits else call.refused(ends)
    return history.ops()


@settings(max_examples=150, deadline=None)
@given(st.integers(0, 10**9), st.integers(1, 80))
def test_every_history_of_a_real_register_is_accepted(seed: int, calls: int) -> None:
    ops = register_history(Random(seed), calls)
    assert check(ops).holds
    assert load(dump(ops)) == ops


@settings(max_examples=100, deadline=None)
@given(st.integers(0, 10**9))
def test_stale_read_is_detected_in_a_long_history(seed: int) -> None:
    ops = register_history(Random(seed), 60)
    end = max(op.ended for op in ops if op.ended < math.inf)
    late = [write(end + 1, end + 2, "last", 1_000), read(end + 3, end + 4, "last", 1_000)]
    old = next((op for op in ops if op.kind == "write" and op.outcome == "ok"), None)
    if old is not None:
        assert check([*ops, *late]).holds
        assert check([*ops, *late, read(end + 5, end + 6, old.value, old.revision or 0)]).outcome == "violated"


def test_history_round_trips_through_json_lines() -> None:
    ops = WRONG["a double apply of an unanswered write"]
    assert load(dump(ops)) == ops
