"""Consistency checks of a run: pure functions that return a list of violations in what the clients observed.

``stored`` maps each name to its (revision, value) in a final linearizable list. ``events`` are the events of one
watcher, in order. ``seen`` is the status that the masters reported. test_verdicts.py injects a violation for each
check.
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
    """One master's view of the cluster, starting at time ``at``.

    ``leader`` is None if the master knows no leader. ``claim`` is the last leader's claim number as applied on this
    master, or None if its version does not report it.
    """

    at: float
    master: str
    term: int
    leader: str | None
    claim: int | None


def idle_during_fault(ops: Iterable[Op], since: float, until: float) -> list[str]:
    """Check that a write was started during the fault, whatever its outcome."""
    is_busy = any(op.kind != "read" and since <= op.started <= until for op in ops)
    return [] if is_busy else ["no client tried to write during the fault"]


def lost_or_moved(ops: Iterable[Op], stored: Stored) -> list[str]:
    """Check that every acknowledged create is stored with the revision and value that its client received."""
    created = [op for op in ops if _creates(op) and op.outcome == "ok" and op.revision]
    wrong = [op for op in created if stored.get(op.key) != (op.revision, op.value)]
    return [f"{len(wrong)} of {len(created)} acknowledged writes are missing: {_first(wrong)}"] if wrong else []


def undead(ops: Iterable[Op], stored: Stored) -> list[str]:
    """Check that rejected creates had no effect, and that no create of a unique name found the name taken."""
    created = [op for op in ops if _creates(op)]
    wrong = [op for op in created if op.outcome == "failed" and op.key in stored]
    twice = [op for op in created if op.outcome == "ok" and op.revision == REFUSED]
    return [
        *([f"rejected writes were stored: {_first(wrong)}"] if wrong else []),
        *([f"a unique name already existed, so a request was applied twice: {_first(twice)}"] * bool(twice)),
    ]


def not_linearizable(ops: Sequence[Op], stored: Stored, ended: float) -> list[str]:
    """Check that each key is a linearizable register. The final stored value counts as one more read."""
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
    """Check that revisions increase, no write is missing or duplicated, and all watchers saw the same events."""
    violations = []
    acknowledged = {
        op.revision: op
        for op in ops
        if op.kind != "read" and op.outcome == "ok" and op.revision and op.client != "setup"
    }
    for name, events in watches.items():
        ended = [event for event in events if event["type"] == "ERROR"]
        if ended:
            violations.append(f"{name}: the watch ended with an error ({ended[0]})")
        revisions = [event["revision"] for event in events if event["type"] != "ERROR"]
        if revisions != sorted(set(revisions)):
            violations.append(f"{name}: received events twice or out of order")
        missing = set(acknowledged) - set(revisions)
        if missing:
            violations.append(f"{name}: misses {len(missing)} writes: {_first(acknowledged[at] for at in missing)}")
        values = Counter(event["value"] for event in events if event["type"] in ("ADDED", "MODIFIED"))
        # None: not written by a client
        again = [value for value, count in values.items() if count > 1 and value is not None]
        if again:
            violations.append(f"{name}: saw {again[:_SHOWN]} written more than once")
    histories = {tuple((event.get("revision"), event.get("name")) for event in events) for events in watches.values()}
    if len(histories) > 1:
        violations.append(f"the watchers received different events: {[len(each) for each in histories]} events")
    return violations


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
    """Return the terms and leaders that the masters first reported after ``since``."""
    known = {(each.term, each.leader) for each in seen if each.at <= since and each.leader}
    later = {(each.term, each.leader) for each in seen if each.at > since and each.leader}
    return sorted((term, leader) for term, leader in later - known if leader is not None)


def longest_gap(ops: Iterable[Op], since: float, until: float) -> float:
    """Return the longest interval, in seconds, without an acknowledged write from any client."""
    at = sorted(op.ended for op in ops if is_acknowledged_write(op) and since <= op.ended <= until)
    return max((b - a for a, b in zip([since, *at], [*at, until], strict=True)), default=until - since)


def p99(ops: Iterable[Op], since: float, until: float) -> float:
    """Return the 99th percentile latency of acknowledged writes in seconds, or 0 if there are none."""
    took = sorted(op.ended - op.started for op in ops if is_acknowledged_write(op) and since <= op.started <= until)
    return took[len(took) * 99 // 100] if took else 0.0


def is_acknowledged_write(op: Op) -> bool:
    return op.kind != "read" and op.outcome == "ok" and bool(op.revision)


def _creates(op: Op) -> bool:
    return op.kind == "cas" and op.expected == 0 and not op.key.startswith("register-")


def _first(ops: Iterable[Op]) -> str:
    return "; ".join(str(op) for op in list(ops)[:_SHOWN])
