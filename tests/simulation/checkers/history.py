"""History of the calls that clients made to a real or simulated store, as input for the checkers.

A call starts before its first request is sent and ends when the response arrives. All retries with one request ID count
as one call. Its outcome is ``ok`` (a response arrived, which includes a failed precondition), ``failed`` (definitely
not applied) or ``unknown`` (no response: it may take effect once at any time after its start, or never). Times are
seconds on a single monotonic clock. Values must be unique within a history, because otherwise a write applied twice
would be indistinguishable from two writes.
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
REFUSED = 0  # Op.revision of a write whose precondition failed, or of a read of a missing key


class Op(msgspec.Struct, frozen=True, kw_only=True):
    """One client call.

    ``value`` is the value written or read (None: no object). ``expected`` is the precondition of a cas or delete, as in
    store.command.Compare (0: must not exist, -1: must exist, n: last changed at n), or None if there is none.
    ``revision`` is the revision of the write or of the object read. It is REFUSED (0) for a failed precondition and for
    a delete or read of a missing object, and None if there was no response.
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
    """A call in progress. The caller reports its outcome once; until then the outcome is unknown."""

    op: Op

    def ok(self, now: float, revision: int, value: str | None = None) -> None:
        """Record a response. For a read, ``value`` is the value returned."""
        seen_value = self.op.value if self.op.kind != "read" else value
        self.op = msgspec.structs.replace(self.op, ended=now, outcome="ok", revision=revision, value=seen_value)

    def refused(self, now: float) -> None:
        self.op = msgspec.structs.replace(self.op, ended=now, outcome="ok", revision=REFUSED)

    def failed(self, now: float) -> None:
        self.op = msgspec.structs.replace(self.op, ended=now, outcome="failed")


@dataclass(slots=True)
class History:
    """All calls, in the order in which they started."""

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
    """Encode a history as JSON lines, so that another process can check it."""
    return msgspec.json.Encoder().encode_lines([_ending(op, math.inf, _NEVER_SECONDS) for op in ops])


def load(lines: bytes) -> list[Op]:
    return [_ending(op, _NEVER_SECONDS, math.inf) for op in msgspec.json.Decoder(Op).decode_lines(lines)]


def _ending(op: Op, was: float, becomes: float) -> Op:
    return msgspec.structs.replace(op, ended=becomes) if op.ended == was else op
