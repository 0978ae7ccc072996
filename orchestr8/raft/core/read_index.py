"""Linearizable reads without a log entry: the read index algorithm of the Raft thesis, 6.4.

A partitioned leader does not know that the other masters have elected a new one, and would serve stale reads. Before a
read, the leader therefore records its commit index and sends the voters a probe that asks whether they are still in its
term. If a majority confirms, no newer leader existed when the probe was sent. Nothing beyond the recorded index can
have been acknowledged by then, so the read can be served once that index is applied.

One round of probes serves all readers that were waiting when it started. Under load, only the voters that formed the
last majority are probed, and the others only if those are slow. The leader must first have committed an entry of its
own term, which the replica ensures. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from orchestr8 import limits
from orchestr8.raft.core.messages import Message
from orchestr8.raft.core.pysyncobj_core import ABSENT_VOTER
from orchestr8.raft.core.quorum import is_majority

ReadCallback = Callable[[int | None], None]  # receives the index to apply before reading, or None if not the leader

_REPEAT_SECONDS = 2 * limits.APPEND_PERIOD_SECONDS  # responses are lost when a connection breaks
_LATE_SECONDS = 0.01  # after this delay the remaining voters are probed too
_PROBE_ALL_SECONDS = 1.0  # how often all voters are probed, because another voter may now be the fastest


class ReadIndex:
    """The waiting readers, and the voters' responses to the current round of probes."""

    def __init__(self) -> None:
        self.voters: Sequence[str] = ()  # the other voters, plus ABSENT_VOTER if this master has no vote
        self._waiting: list[ReadCallback] = []
        self._in_round: list[ReadCallback] = []
        self._round = 0
        self._index = 0
        self._confirmed: set[str] = set()
        self._repeat_at = 0.0
        self._probe_all_at = 0.0
        self._skipped: Sequence[str] = ()  # voters that have not been probed in this round
        self._late_at = 0.0

    def wait(self, reader: ReadCallback) -> None:
        self._waiting.append(reader)

    def next_wake(self) -> float:
        """Return the time by which ``next_probes`` must be called again to retry an unconfirmed round."""
        if not self._in_round:
            return float("inf")
        return self._late_at if self._skipped else self._repeat_at

    def next_probes(self, term: int, commit_index: int, now: float) -> list[tuple[str, Message]]:
        """Return the probes to send now: a new round if readers are waiting, or a retry if the round is overdue."""
        if self._in_round and now < self._repeat_at:
            if now < self._late_at:
                return []
            late, self._skipped = self._skipped, ()
            return self._probes(term, late)
        if not self._in_round and not self._waiting:
            return []
        if self._in_round or now >= self._probe_all_at or not self._is_confirmed():
            targets, self._probe_all_at = self.voters, now + _PROBE_ALL_SECONDS
        else:
            targets = [peer for peer in self.voters if peer in self._confirmed]
        self._in_round += self._waiting
        self._waiting = []
        self._round += 1
        self._index, self._confirmed = commit_index, set()
        self._skipped = [peer for peer in self.voters if peer not in targets]
        self._late_at, self._repeat_at = now + _LATE_SECONDS, now + _REPEAT_SECONDS
        self._release_if_confirmed()
        return self._probes(term, targets) if self._in_round else []

    def _probes(self, term: int, peers: Sequence[str]) -> list[tuple[str, Message]]:
        probe: Message = {"type": "read_probe", "term": term, "number": self._round}
        return [(peer, probe) for peer in peers if peer != ABSENT_VOTER]

    def awaits(self, answer: Message) -> bool:
        """Return whether readers are waiting for the round that ``answer`` belongs to."""
        return bool(self._in_round) and answer["number"] == self._round

    def receive_answer(self, peer: str, answer: Message) -> None:
        """Count a voter's response, and release the readers once a majority has responded."""
        if self.awaits(answer):
            self._confirmed.add(peer)
            self._release_if_confirmed()

    def leadership_lost(self) -> None:
        """Notify all readers that this master is no longer the leader."""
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
