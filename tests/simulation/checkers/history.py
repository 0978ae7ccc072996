"""Record what clients saw of a store, call by call, for the checkers; the store may be simulated or real.

A call begins before its first request leaves and ends when the answer is there; all tries under one request id are one
call. Its outcome is ``ok`` (answered, including a refusal by its own precondition), ``failed`` (surely not applied) or
``unknown`` (no answer: it may take effect at any time after its begin, once or never). Times are seconds of one
monotonic clock. Values must be unique per history, or a double apply could not be told from two writes.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Literal

import msgspec

Kind = Literal["read", "write", "cas", "delete"]
Outcome = Literal["ok", "failed", "unknown"]
_NEVER_SECONDS = 1e300  # JSON has no infinity
REFUSED = 0  # Op.revision of a write that its precondition refused; of a read: the key is not there


class Op(msgspec.Struct, frozen=True, kw_only=True):
    """Describe one call.

    ``value`` is what was written, or what a read found (None: no object). ``expected`` is the precondition of a cas or
    delete as in store.command.Compare (0: must not exist, -1: must exist, n: last changed at n), None without one.
    ``revision`` is what the answer said: of the write or of the object read; REFUSED (0) for a write that its
    precondition refused, for a delete of a missing object, and for a read that found nothing; None without an answer.
    """

    client: str
    key: str
    kind: Kind
    started: float
    ended: float = math.inf
    outcome: Outcome = "unknown"
    value: str | None = None
    expected: int | None = None
    revision: int | None = None

    def __str__(self) -> str:
        what = {"read": "reads", "write": "writes", "cas": "writes", "delete": "deletes"}[self.kind]
        wants = "" if self.expected is None else f" if at {self.expected}"
        value = f" {self.value}" if self.value is not None else ""
        result = {"ok": "refused" if self.revision == REFUSED else f"revision {self.revision}"}.get(
            self.outcome, self.outcome
        )
        if self.kind == "read" and self.outcome == "ok":
            result = f"revision {self.revision}" if self.revision else "nothing there"
        return f"[{self.started:9.4f}, {self.ended:9.4f}] {self.client} {what} {self.key}{value}{wants}: {result}"


@dataclass(slots=True)
class Call:
    """Hold a call under way. The caller reports once how it ended; one that never ended has an unknown outcome."""

    op: Op

    def ok(self, now: float, revision: int, value: str | None = None) -> None:
        """Report an answer; ``value`` is what a read found."""
        seen_value = self.op.value if self.op.kind != "read" else value
        self.op = msgspec.structs.replace(self.op, ended=now, outcome="ok", revision=revision, value=seen_value)

    def refused(self, now: float) -> None:
        self.op = msgspec.structs.replace(self.op, ended=now, outcome="ok", revision=REFUSED)

    def failed(self, now: float) -> None:
        self.op = msgspec.structs.replace(self.op, ended=now, outcome="failed")


@dataclass(slots=True)
class History:
    """Hold the calls in the order in which they began."""

    calls: list[Call] = field(default_factory=list)

    def begin(
        self, client: str, key: str, kind: Kind, now: float, value: str | None = None, expected: int | None = None
    ) -> Call:
        call = Call(Op(client=client, key=key, kind=kind, started=now, value=value, expected=expected))
        self.calls.append(call)
        return call

    def ops(self) -> list[Op]:
        return [call.op for call in self.calls]


def dump(ops: Iterable[Op]) -> bytes:
    """Return JSON lines, for histories that are recorded in one process and checked in another."""
    return msgspec.json.Encoder().encode_lines([_ending(op, math.inf, _NEVER_SECONDS) for op in ops])


def load(lines: bytes) -> list[Op]:
    return [_ending(op, _NEVER_SECONDS, math.inf) for op in msgspec.json.Decoder(Op).decode_lines(lines)]


def _ending(op: Op, was: float, becomes: float) -> Op:
    return msgspec.structs.replace(op, ended=becomes) if op.ended == was else op
