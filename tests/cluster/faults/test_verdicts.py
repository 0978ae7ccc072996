"""Tests that each check detects a violation injected into an otherwise valid history."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tests.cluster.faults import verdicts
from tests.cluster.faults.verdicts import Seen
from tests.simulation.checkers.history import Op

_ENDED = 100.0


def _op(key: str, kind: Any, started: float, revision: int | None, value: str | None = None, **fields: Any) -> Op:
    known = {"outcome": "ok", "ended": started + 1, **fields}
    return Op(client="c", key=key, kind=kind, started=started, revision=revision, value=value, **known)


def _valid_run() -> tuple[list[Op], dict[str, tuple[int, str]], dict[str, list[dict[str, Any]]]]:
    """Return valid operations, the final stored state and the events of two watchers."""
    ops = [
        _op("a", "cas", 1, 11, "va", expected=0),
        _op("register-0", "write", 2, 12, "v1"),
        _op("register-0", "read", 4, 12, "v1"),
        _op("register-0", "cas", 6, 14, "v2", expected=12),
        _op("b", "cas", 8, None, "vb", expected=0, outcome="unknown"),
        _op("c", "cas", 9, None, "vc", expected=0, outcome="failed"),
    ]
    stored = {"a": (11, "va"), "register-0": (14, "v2"), "b": (15, "vb")}
    events = [
        {"type": "ADDED", "name": "a", "value": "va", "revision": 11},
        {"type": "MODIFIED", "name": "register-0", "value": "v1", "revision": 12},
        {"type": "MODIFIED", "name": "register-0", "value": "v2", "revision": 14},
        {"type": "ADDED", "name": "b", "value": "vb", "revision": 15},
    ]
    return ops, stored, {"watch-0": list(events), "watch-1": list(events)}


def _violations(ops: list[Op], stored: Any, watches: Any) -> list[str]:
    return [
        *verdicts.lost_or_moved(ops, stored),
        *verdicts.undead(ops, stored),
        *verdicts.not_linearizable(ops, stored, _ENDED),
        *verdicts.watched_wrongly(watches, ops),
    ]


def test_valid_history_has_no_violations() -> None:
    assert not _violations(*_valid_run())


def _lose(ops: list[Op], stored: Any, watches: Any) -> None:
    del stored["a"]


def _move(ops: list[Op], stored: Any, watches: Any) -> None:
    stored["a"] = (13, "va")


def _revive(ops: list[Op], stored: Any, watches: Any) -> None:
    stored["c"] = (16, "vc")


def _repeat_a_create(ops: list[Op], stored: Any, watches: Any) -> None:
    ops.append(_op("d", "cas", 20, 0, "vd", expected=0))
    stored["d"] = (17, "vd")


def _read_a_stale_value(ops: list[Op], stored: Any, watches: Any) -> None:
    ops.append(_op("register-0", "read", 10, 12, "v1"))


def _forget_the_last_overwrite(ops: list[Op], stored: Any, watches: Any) -> None:
    stored["register-0"] = (12, "v1")


def _skip_an_event(ops: list[Op], stored: Any, watches: Any) -> None:
    for events in watches.values():
        del events[1]


def _repeat_an_event(ops: list[Op], stored: Any, watches: Any) -> None:
    for events in watches.values():
        events.insert(2, events[1])


def _apply_twice(ops: list[Op], stored: Any, watches: Any) -> None:
    for events in watches.values():
        events.insert(2, {**events[1], "revision": 13})


def _drop_an_event_of_one_watcher(ops: list[Op], stored: Any, watches: Any) -> None:
    del watches["watch-1"][3]


def _expire_a_watch(ops: list[Op], stored: Any, watches: Any) -> None:
    for events in watches.values():
        events.insert(1, {"type": "ERROR", "code": 410})


@pytest.mark.parametrize(
    ("plant", "expected"),
    [
        (_lose, "1 of 1 acknowledged writes are missing"),
        (_move, "1 of 1 acknowledged writes are missing"),
        (_revive, "rejected writes were stored"),
        (_repeat_a_create, "applied twice"),
        (_read_a_stale_value, "violated"),
        (_forget_the_last_overwrite, "violated"),
        (_skip_an_event, "misses 1 writes"),
        (_repeat_an_event, "received events twice or out of order"),
        (_apply_twice, "written more than once"),
        (_drop_an_event_of_one_watcher, "received different events"),
        (_expire_a_watch, "the watch ended with an error"),
    ],
)
def test_injected_violation_is_detected(plant: Callable[[list[Op], Any, Any], None], expected: str) -> None:
    run = _valid_run()
    plant(*run)
    assert any(expected in violation for violation in _violations(*run))


def test_fault_without_a_write_in_flight_is_found() -> None:
    ops, _, _ = _valid_run()
    assert not verdicts.idle_during_fault(ops, since=7, until=8.5)  # the outcome of this write is unknown
    assert verdicts.idle_during_fault(ops, since=3.5, until=5.5)  # only a read
    assert verdicts.idle_during_fault(ops, since=20, until=30)


def _seen(at: float, master: str, term: int, leader: str | None, claim: int | None = 1) -> Seen:
    return Seen(at=at, master=master, term=term, leader=leader, claim=claim)


def test_a_second_claim_in_one_term_is_found() -> None:
    statuses = [_seen(1, "m1", 3, "m1", 7), _seen(5, "m2", 4, "m2", 7), _seen(6, "m2", 4, "m2", 8)]
    assert not verdicts.claimed_too_often(statuses, since=2)
    assert verdicts.claimed_too_often([*statuses, _seen(7, "m2", 4, "m2", 9)], since=2)
    assert not verdicts.claimed_too_often([_seen(1, "m1", 3, "m1", None), _seen(7, "m2", 4, "m2", 9)], since=2)


def test_two_leaders_of_one_term_are_found() -> None:
    statuses = [_seen(1, "m1", 3, "m1"), _seen(2, "m2", 3, None), _seen(3, "m2", 4, "m2")]
    assert not verdicts.led_at_once(statuses)
    assert verdicts.led_at_once([*statuses, _seen(4, "m3", 4, "m3")])


def test_only_leaders_that_came_after_the_fault_are_counted_as_changes() -> None:
    statuses = [_seen(1, "m1", 3, "m1"), _seen(5, "m2", 3, "m1"), _seen(6, "m2", 4, "m2"), _seen(7, "m3", 4, "m2")]
    assert verdicts.changes_of_leader(statuses, since=2) == [(4, "m2")]


def test_gap_extends_to_the_window_boundaries() -> None:
    ops = [_op("a", "cas", at, at, "v", expected=0) for at in (9, 12, 13)]  # each ends a second later
    assert verdicts.longest_gap(ops, since=10, until=15) == 3
    assert verdicts.longest_gap(ops, since=13.5, until=20) == 6
    assert verdicts.longest_gap([], since=1, until=3) == 2


def test_p99_covers_writes_started_in_the_window() -> None:
    quick = [_op(f"a{at}", "cas", at, at, "v", expected=0) for at in range(1, 100)]
    slow = _op("b", "cas", 50, 200, "v", expected=0, ended=59.0)
    assert verdicts.p99(quick, since=0, until=100) == 1
    assert verdicts.p99([*quick, slow], since=0, until=100) == 9
    assert verdicts.p99([*quick, slow], since=60, until=100) == 1
    assert verdicts.p99([], since=0, until=1) == 0
