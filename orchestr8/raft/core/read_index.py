"""Serve linearizable reads without a log entry (the read index of the Raft thesis, 6.4).

A leader that was cut off from the others does not know that they have elected a new one, and would answer reads from an
old state. So before a read it notes its commit index and asks the voters whether they still follow its term. If a
majority says yes, no later leader existed when the question was sent, so nothing newer than that index had been
acknowledged, and the read may be served once the index is applied.

One round of questions serves every reader that was waiting when it began. While rounds follow each other closely, only
the voters that made the last majority are asked, and the others when those are late. The leader must have committed an
entry of its own term before; the replica sees to that. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from orchestr8 import limits
from orchestr8.raft.core.messages import Message
from orchestr8.raft.core.pysyncobj_core import ABSENT_VOTER
from orchestr8.raft.core.quorum import is_majority

ReadCallback = Callable[[int | None], None]  # gets the index to apply before reading; None: this master does not lead

_REPEAT_SECONDS = 2 * limits.APPEND_PERIOD_SECONDS  # answers can be lost with a connection
_LATE_SECONDS = 0.01  # then the other voters are asked too
_ASK_ALL_SECONDS = 1.0  # so often all are asked, since another one may have become the quickest


class ReadIndex:
    """Collect the readers that wait, and the answers of the voters to the current round."""

    def __init__(self) -> None:
        self.voters: Sequence[str] = ()  # the other voters; ABSENT_VOTER stands in where this master has no vote
        self._waiting: list[ReadCallback] = []
        self._in_round: list[ReadCallback] = []
        self._round = 0
        self._index = 0
        self._confirmed: set[str] = set()
        self._repeat_at = 0.0
        self._ask_all_at = 0.0
        self._spared: Sequence[str] = ()  # voters that have not been asked in this round
        self._late_at = 0.0

    def wait(self, reader: ReadCallback) -> None:
        self._waiting.append(reader)

    def next_wake(self) -> float:
        """Return the time by which ``next_probes`` must be called again to repeat an unanswered round."""
        if not self._in_round:
            return float("inf")
        return self._late_at if self._spared else self._repeat_at

    def next_probes(self, term: int, commit_index: int, now: float) -> list[tuple[str, Message]]:
        """Return the questions to send now: for a new round if readers wait, or again if the current round is late."""
        if self._in_round and now < self._repeat_at:
            if now < self._late_at:
                return []
            late, self._spared = self._spared, ()
            return self._probes(term, late)
        if not self._in_round and not self._waiting:
            return []
        if self._in_round or now >= self._ask_all_at or not self._is_confirmed():
            asked, self._ask_all_at = self.voters, now + _ASK_ALL_SECONDS
        else:
            asked = [peer for peer in self.voters if peer in self._confirmed]
        self._in_round += self._waiting
        self._waiting = []
        self._round += 1
        self._index, self._confirmed = commit_index, set()
        self._spared = [peer for peer in self.voters if peer not in asked]
        self._late_at, self._repeat_at = now + _LATE_SECONDS, now + _REPEAT_SECONDS
        self._release_if_confirmed()
        return self._probes(term, asked) if self._in_round else []

    def _probes(self, term: int, peers: Sequence[str]) -> list[tuple[str, Message]]:
        probe: Message = {"type": "read_probe", "term": term, "number": self._round}
        return [(peer, probe) for peer in peers if peer != ABSENT_VOTER]

    def awaits(self, answer: Message) -> bool:
        """Tell whether readers wait for the round that ``answer`` belongs to."""
        return bool(self._in_round) and answer["number"] == self._round

    def receive_answer(self, peer: str, answer: Message) -> None:
        """Count a voter's answer, and release the readers once a majority has answered."""
        if self.awaits(answer):
            self._confirmed.add(peer)
            self._release_if_confirmed()

    def leadership_lost(self) -> None:
        """Tell all readers that this master no longer leads."""
        readers, self._in_round, self._waiting = self._in_round + self._waiting, [], []
        for reader in readers:
            reader(None)

    def _is_confirmed(self) -> bool:
        return is_majority(len(self._confirmed.intersection(self.voters)) + 1, len(self.voters) + 1)

    def _release_if_confirmed(self) -> None:
        if self._in_round and self._is_confirmed():
            readers, self._in_round = self._in_round, []
            for reader in readers:
                reader(self._index)
