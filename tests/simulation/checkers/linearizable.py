"""Linearizability checker that models each key as a register, using the Wing and Gong search.

The register is empty or holds a value and the revision of its last write. Writes may have a precondition. The search
looks for an order in which each call takes effect between its start and its end and produces the recorded response.
Calls without a response may take effect at any time after their start, or never. Checking keys separately is sufficient
because linearizability is local (Herlihy and Wing 1990, 3.1; the search: Wing and Gong 1993; memoising dead ends: Lowe
2017). The search is bounded. If it reaches the bound it reports ``gave up``, never ``holds``.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

import msgspec

from tests.simulation.checkers.history import REFUSED, Op

STEPS_MAX = 200_000  # per key; a valid history needs little more than one step per call


@dataclass(frozen=True, slots=True)
class Verdict:
    """Result of a check. For a violation, ``story`` lists the calls around the one that no order can explain."""

    outcome: Literal["holds", "violated", "gave up"]
    key: str = ""
    story: str = ""

    @property
    def holds(self) -> bool:
        return self.outcome == "holds"


class Register(NamedTuple):
    """State of the register.

    ``revision`` is None after a write whose response was never seen. Later revisions are greater than ``floor``.
    """

    value: str | None = None
    revision: int | None = 0
    floor: int = 0


def check(history: Iterable[Op], steps_max: int = STEPS_MAX) -> Verdict:
    """Return the first violation; otherwise ``gave up`` if any key is undecided; otherwise ``holds``."""
    by_key: dict[str, list[Op]] = defaultdict(list)
    for op in history:
        by_key[op.key].append(op)
    worst = Verdict("holds")
    for key in sorted(by_key):
        verdict = check_key(by_key[key], steps_max)
        if verdict.outcome == "violated":
            return verdict
        if not verdict.holds:
            worst = verdict
    return worst


def check_key(history: Sequence[Op], steps_max: int = STEPS_MAX) -> Verdict:
    """Check the calls on one key, which may be passed in any order."""
    return _Search(history).run(steps_max)


def step(state: Register, op: Op) -> Register | None:
    """Return the register after ``op``, or None if ``op`` could not have produced its recorded response."""
    if op.kind == "read":
        return _read(state, op)
    expected = -1 if op.kind == "delete" and op.expected is None else op.expected
    there, unsure = state.value is not None, state.revision is None
    by_revision = expected is not None and expected > 0
    if by_revision:
        fits = there and (state.revision == expected or (unsure and expected > state.floor))
    else:
        fits = expected is None or there == (expected == -1)
    if op.revision == REFUSED:
        return state if not fits or (by_revision and unsure) else None
    floor = max(state.floor, expected or 0)
    if not fits or (op.revision is not None and op.revision <= floor):
        return None
    floor = op.revision or floor
    return Register(None, 0, floor) if op.kind == "delete" else Register(op.value, op.revision, floor)


def _read(state: Register, op: Op) -> Register | None:
    if op.value != state.value:
        return None
    if state.value is None:
        return state if op.revision in (None, REFUSED) else None
    if state.revision is None and op.revision is not None:
        return Register(state.value, op.revision, op.revision) if op.revision > state.floor else None
    return state if op.revision in (None, state.revision) else None


class _Search:
    """Search for a valid order of the calls.

    A set of calls is a bit mask over their positions. Calls known to have taken effect come first, sorted by start
    time. An unanswered write whose value was read is known to have taken effect, at the revision that the read
    returned. Other unanswered writes with the same kind and precondition are interchangeable, so only the earliest is
    tried.
    """

    def __init__(self, history: Sequence[Op]) -> None:
        seen = {op.value: op.revision for op in history if op.kind == "read" and op.outcome == "ok"}
        # Calls that definitely failed and reads without a response carry no information.
        ops = [op for op in history if op.outcome == "ok" or (op.outcome == "unknown" and op.kind != "read")]
        ops.sort(key=lambda op: (op.started, op.ended))
        sure = [op.outcome == "ok" or (op.kind != "delete" and op.value in seen) for op in ops]
        self.answered = [
            op if op.outcome == "ok" else msgspec.structs.replace(op, revision=seen[op.value])
            for op, is_sure in zip(ops, sure, strict=True)
            if is_sure
        ]
        self.ops = self.answered + [op for op, is_sure in zip(ops, sure, strict=True) if not is_sure]
        self.all_answered = (1 << len(self.answered)) - 1
        self.alike: dict[tuple[str, int | None], list[int]] = defaultdict(list)
        for place, op in enumerate(self.ops[len(self.answered) :], start=len(self.answered)):
            self.alike[op.kind, op.expected].append(place)
        # Writes take effect in revision order, so no other order needs to be tried.
        writes = [(op.revision or 0, place) for place, op in enumerate(self.answered) if op.kind != "read"]
        self.writes = [place for revision, place in sorted(writes) if revision != REFUSED]

    def run(self, steps_max: int) -> Verdict:
        key = self.ops[0].key if self.ops else ""
        dead: dict[tuple[int, Register], list[int]] = {}  # answered calls done, state -> unanswered calls used
        best, best_state, steps = 0, Register(), 0
        path = [(0, Register(), self._ways(0, 0, Register()))]  # calls done, state, places to try
        writes_done = [0]
        while path:
            done, state, ways = path[-1]
            if done & self.all_answered == self.all_answered:
                return Verdict("holds", key)
            place = next(ways, None)
            if place is None:
                dead.setdefault((done & self.all_answered, state), []).append(done & ~self.all_answered)
                path.pop()
                writes_done.pop()
                continue
            steps += 1
            if steps > steps_max:
                return Verdict("gave up", key, f"{key}: {len(self.ops)} calls, no order found in {steps_max} steps")
            after = step(state, self.ops[place])
            if after is None:
                continue
            done |= 1 << place
            # If this state was a dead end with a subset of these unanswered calls used, it still is.
            if any(used & ~done == 0 for used in dead.get((done & self.all_answered, after), ())):
                continue
            if (done & self.all_answered).bit_count() > best.bit_count():
                best, best_state = done & self.all_answered, after
            written = writes_done[-1]
            written += written < len(self.writes) and self.writes[written] == place
            writes_done.append(written)
            path.append((done, after, self._ways(done, written, after)))
        return Verdict("violated", key, self._story(best, best_state))

    def _ways(self, done: int, written: int, state: Register) -> Iterator[int]:
        """Yield the calls that may take effect next, most likely first.

        A call is not eligible if it started after another pending call had ended.
        """
        horizon, write, others = math.inf, -1, []
        undone = (~done & (done + 1)).bit_length() - 1
        next_write = self.writes[written] if written < len(self.writes) else -1
        for place in range(undone, len(self.answered)):
            if done >> place & 1:
                continue
            op = self.answered[place]
            if op.started > horizon:
                break
            horizon = min(horizon, op.ended)
            if op.kind == "read" or op.revision == REFUSED:
                others.append(place)
            elif place == next_write:
                write = place
        for place in others:
            if step(state, self.ops[place]) == state:
                yield place  # valid and without effect, so taking it now rules out no order
                return
        yield from others
        if write >= 0:
            yield write
        for places in self.alike.values():
            first = next((place for place in places if not done >> place & 1), None)
            if first is not None and self.ops[first].started <= horizon:
                yield first

    def _story(self, best: int, state: Register) -> str:
        left = [op for place, op in enumerate(self.answered) if not best >> place & 1]
        first = min(left, key=lambda op: op.ended)
        around = [op for op in self.ops if op.ended >= first.started - 0.5 and op.started <= first.ended][-40:]
        held = f"{state.value} at revision {state.revision}" if state.value is not None else "nothing"
        lines = [f"{first.key}: no order of the calls explains this one; the nearest holds {held} before it:"]
        return "\n".join(lines + [f"  {'>' if op is first else ' '} {op}" for op in around])
