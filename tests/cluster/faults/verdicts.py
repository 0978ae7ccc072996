"""Check what a run must have kept, from what its clients saw: pure functions that return complaints, or none.

``stored`` is what a linearizable list found at the end, name to (revision, value); ``events`` what one watcher got, in
order; ``seen`` what masters said of themselves. The tests of these functions plant what each must find.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from tests.simulation.checkers import linearizable
from tests.simulation.checkers.history import REFUSED, Op

Stored = Mapping[str, tuple[int, str]]
_SHOWN = 5


@dataclass(frozen=True)
class Seen:
    """Hold one master's own view from ``at`` on.

    ``leader`` is None if it knows none. ``claim`` is the number under which the last leader works, as applied here, or
    None in a version that does not tell.
    """

    at: float
    master: str
    term: int
    leader: str | None
    claim: int | None


def lost_or_moved(ops: Iterable[Op], stored: Stored) -> list[str]:
    """Check that every acknowledged create is there, at the revision and with the value that its client was told."""
    created = [op for op in ops if _creates(op) and op.outcome == "ok" and op.revision]
    wrong = [op for op in created if stored.get(op.key) != (op.revision, op.value)]
    return [f"{len(wrong)} of {len(created)} acknowledged writes are not there: {_first(wrong)}"] if wrong else []


def undead(ops: Iterable[Op], stored: Stored) -> list[str]:
    """Check that refused writes did not happen, and that no create with a name of its own found that name taken."""
    created = [op for op in ops if _creates(op)]
    wrong = [op for op in created if op.outcome == "failed" and op.key in stored]
    twice = [op for op in created if op.outcome == "ok" and op.revision == REFUSED]
    return [
        *([f"refused, and yet there: {_first(wrong)}"] if wrong else []),
        *(
            [f"a name that nobody had written was taken, so one request was applied twice: {_first(twice)}"]
            * bool(twice)
        ),
    ]


def not_linearizable(ops: Sequence[Op], stored: Stored, ended: float) -> list[str]:
    """Check each key as a register; what is there at the end counts as one more read."""
    keys = {op.key for op in ops}
    last = [
        Op(
            client="at the end",
            key=key,
            kind="read",
            started=ended,
            ended=ended + 1,
            outcome="ok",
            value=stored[key][1] if key in stored else None,
            revision=stored[key][0] if key in stored else REFUSED,
        )
        for key in sorted(keys)
    ]
    verdict = linearizable.check([*ops, *last])
    return [] if verdict.holds else [f"{verdict.outcome}: {verdict.story}"]


def watched_wrongly(watches: Mapping[str, Sequence[Mapping[str, Any]]], ops: Sequence[Op]) -> list[str]:
    """Check each watcher: revisions grow, no write is missing or comes twice, and all watchers saw the same."""
    complaints = []
    acknowledged = {
        op.revision: op
        for op in ops
        if op.kind != "read" and op.outcome == "ok" and op.revision and op.client != "setup"
    }
    for name, events in watches.items():
        ended = [event for event in events if event["type"] == "ERROR"]
        if ended:
            complaints.append(f"{name}: had to start anew ({ended[0]})")
        revisions = [event["revision"] for event in events if event["type"] != "ERROR"]
        if revisions != sorted(set(revisions)):
            complaints.append(f"{name}: went back or said something twice")
        missing = set(acknowledged) - set(revisions)
        if missing:
            complaints.append(f"{name}: misses {len(missing)} writes: {_first(acknowledged[at] for at in missing)}")
        values = Counter(event["value"] for event in events if event["type"] in ("ADDED", "MODIFIED"))
        again = [value for value, count in values.items() if count > 1 and value is not None]  # None: not a client's
        if again:
            complaints.append(f"{name}: saw {again[:_SHOWN]} written more than once")
    histories = {tuple((event.get("revision"), event.get("name")) for event in events) for events in watches.values()}
    if len(histories) > 1:
        complaints.append(f"the watchers were told different things: {[len(each) for each in histories]} events")
    return complaints


def led_at_once(seen: Iterable[Seen]) -> list[str]:
    """Check that no term had two leaders."""
    of_term: dict[int, set[str]] = defaultdict(set)
    for each in seen:
        if each.leader is not None:
            of_term[each.term].add(each.leader)
    return [f"term {term} was led by {sorted(names)}" for term, names in of_term.items() if len(names) > 1]


def claimed_too_often(seen: Sequence[Seen], since: float) -> list[str]:
    """Check that after ``since`` at most one claim was accepted in each term."""
    before = [each for each in seen if each.at <= since and each.claim is not None]
    after = [each for each in seen if each.claim is not None]
    if not before:
        return []
    claims = max(each.claim or 0 for each in after) - max(each.claim or 0 for each in before)
    terms = max(each.term for each in after) - max(each.term for each in before)
    return [f"{claims} claims were accepted in {terms} new terms"] if claims > terms else []


def changes_of_leader(seen: Iterable[Seen], since: float) -> list[tuple[int, str]]:
    """Return the terms and leaders that came after ``since``, as the masters told."""
    known = {(each.term, each.leader) for each in seen if each.at <= since and each.leader}
    later = {(each.term, each.leader) for each in seen if each.at > since and each.leader}
    return sorted((term, leader) for term, leader in later - known if leader is not None)


def longest_gap(ops: Iterable[Op], since: float, until: float) -> float:
    """Return the seconds between two acknowledged writes, whoever's, in which there was none."""
    at = sorted(op.ended for op in ops if is_acknowledged_write(op) and since <= op.ended <= until)
    return max((b - a for a, b in zip([since, *at], [*at, until], strict=True)), default=until - since)


def p99(ops: Iterable[Op], since: float, until: float) -> float:
    """Return the seconds that the slowest hundredth of the acknowledged writes took at least; 0 without any."""
    took = sorted(op.ended - op.started for op in ops if is_acknowledged_write(op) and since <= op.started <= until)
    return took[len(took) * 99 // 100] if took else 0.0


def is_acknowledged_write(op: Op) -> bool:
    return op.kind != "read" and op.outcome == "ok" and bool(op.revision)


def _creates(op: Op) -> bool:
    return op.kind == "cas" and op.expected == 0 and not op.key.startswith("register-")


def _first(ops: Iterable[Op]) -> str:
    return "; ".join(str(op) for op in list(ops)[:_SHOWN])
