"""Batches proposed commands into log entries, and reports the outcome of each command to its caller.

Writes that arrive while another write is in flight share the next entry, so many concurrent writers cost one fsync.
This module does no I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

import msgpack

from orchestr8 import limits
from orchestr8.raft.core.messages import take_batch
from orchestr8.raft.core.pysyncobj_core import RaftCore
from orchestr8.raft.files.log import REGULAR_ENTRY
from orchestr8.store.command import Result

BATCH_BYTES = limits.LOG_ENTRY_BYTES // 2  # leaves space in the entry for one more transaction


@dataclass(frozen=True, slots=True)
class AppliedEntry:
    """The entry was committed at ``index`` and applied locally. There is one result per command."""

    index: int
    results: list[Result]


@dataclass(frozen=True, slots=True)
class NotApplied:
    """The entry was never appended, or a new leader overwrote it. It will never be committed."""


@dataclass(frozen=True, slots=True)
class LeadershipLost:
    """This master lost leadership before the entry was committed. The next leader may or may not commit it."""


ProposalOutcome = AppliedEntry | NotApplied | LeadershipLost
OutcomeCallback = Callable[[ProposalOutcome], None]  # called once, from a later step; it must not raise


@dataclass(frozen=True, slots=True, eq=False)
class Proposal:
    """An encoded command that is waiting to be appended. ``answer`` is called once and must not raise."""

    command: bytes
    answer: Callable[[ProposalOutcome, int], None]  # receives the entry's outcome and the command's position in it


def next_entry(queue: deque[Proposal]) -> tuple[bytes, OutcomeCallback]:
    """Batch the first proposals of ``queue`` into one entry. Return it with a callback that notifies them all."""
    batch = take_batch(queue, lambda proposal: len(proposal.command), BATCH_BYTES, limits.LOG_ENTRY_TXNS)
    header = REGULAR_ENTRY + msgpack.Packer().pack_array_header(len(batch))

    def answer(outcome: ProposalOutcome) -> None:
        fits = not isinstance(outcome, AppliedEntry) or len(outcome.results) == len(batch)
        for position, proposal in enumerate(batch):
            proposal.answer(outcome, position if fits else 0)

    return header + b"".join(proposal.command for proposal in batch), answer


class PendingProposals:
    """The callbacks of proposals whose outcome is not yet known."""

    def __init__(self, core: RaftCore) -> None:
        self._core = core
        self._waiting: dict[int, OutcomeCallback] = {}
        self._submitted = 0

    def __len__(self) -> int:
        return len(self._waiting)

    def submit(self, entry: bytes, done: OutcomeCallback) -> None:
        """Append ``entry`` to the log and call ``done`` with its outcome."""
        self._submitted += 1
        number = self._submitted
        self._waiting[number] = done

        def settled(results: object, reason: int) -> None:
            callback = self._waiting.pop(number, None)
            if callback is not None:
                applied = isinstance(results, list) and reason == 0
                # The library advances the applied index only after this callback returns.
                callback(AppliedEntry(self._core.applied_index + 1, results) if applied else NotApplied())  # type: ignore[arg-type]

        self._core.submit(entry, settled)

    def leadership_lost(self) -> None:
        """Fail all pending proposals with LeadershipLost, because this master will not learn their outcome."""
        waiting, self._waiting = self._waiting, {}
        self._core.forget_callbacks()
        for done in waiting.values():
            done(LeadershipLost())
