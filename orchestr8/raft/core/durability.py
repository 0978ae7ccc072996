"""Ensures that a master promises its peers only what is durable on its disk.

Votes, vote requests and acknowledgements each make a promise about the persistent state. Two failures can break such a
promise, and either can lose acknowledged writes.

Power loss. If a message were sent before the state behind it reached the disk, the master could vote twice in one term,
or forget an entry that the leader already counts as replicated. ``HeldMessages`` therefore delays messages until the
journal is durable up to that point. A leader also defers acknowledgements of entries that are not yet durable on its
own disk, because the core always counts the leader towards the majority.

A disk that is rolled back. Suppose m1 and m2 acknowledge a write, m3 misses it, and m1's virtual machine is then
restored from last week's snapshot. If m1 could vote freely, m3 could win an election with its vote, and the write would
be lost. ``LogEnds`` therefore records how far each peer's log has reached, and masters exchange these positions when
they connect. A master whose log is shorter than its peers remember does not start an election until it has caught up,
and votes only for candidates whose log is at least as up to date as its own once was.

This module does no I/O.
"""

from __future__ import annotations

from typing import Protocol

from orchestr8.raft.core.messages import Message
from orchestr8.raft.files.journal import Journal

_PROMISES = frozenset({"next_node_idx", "request_vote", "response_vote"})


class HeldMessages:
    """Outgoing messages and incoming acknowledgements that are waiting for the journal, in arrival order."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._messages: list[tuple[int, str, Message]] = []  # required journal position, peer, message
        self._acks: list[tuple[str, Message]] = []

    def __bool__(self) -> bool:
        """Return whether any message is waiting for the journal."""
        return bool(self._messages or self._acks)

    def hold(self, peer: str, message: Message) -> bool:
        """Hold a message to ``peer`` until ``release`` if it must wait. Return whether it was held."""
        if not self.must_wait(message["type"]):
            return False
        held = (self._journal.position, peer, message)
        # Skip duplicates, or identical heartbeat responses would pile up while the disk hangs.
        if not self._messages or self._messages[-1] != held:
            self._messages.append(held)
        return True

    def hold_ack(self, peer: str, message: Message) -> bool:
        """Hold an acknowledgement whose entry is not yet durable locally. Return whether it was held."""
        if not self.rests_on_unsafe_entry(message):
            return False
        self._acks.append((peer, message))
        return True

    def must_wait(self, kind: str) -> bool:
        return kind in _PROMISES and self._journal.dirty

    def rests_on_unsafe_entry(self, ack: Message) -> bool:
        return bool(ack["success"]) and ack["next_node_idx"] - 1 > self._journal.durable_index

    def release(self) -> tuple[list[tuple[str, Message]], list[tuple[str, Message]]]:
        """Return the messages that can now be sent, and the acknowledgements to process again.

        Call this after each journal flush.
        """
        position = self._journal.durable_position
        leaving = [(peer, message) for required, peer, message in self._messages if required <= position]
        self._messages = [held for held in self._messages if held[0] > position]
        acks, self._acks = self._acks, []
        return leaving, acks

    def forget(self, peer: str) -> None:
        """Drop all messages held for ``peer``, because messages do not survive a disconnect."""
        self._messages = [held for held in self._messages if held[1] != peer]
        self._acks = [held for held in self._acks if held[0] != peer]

    def forget_acks(self) -> None:
        """Drop the held acknowledgements after this master has lost leadership."""
        self._acks = []


LogEnd = tuple[int, int]  # term and index of the last entry; the greater pair is the more up-to-date log


class LocalLogEnd(Protocol):
    def last_index(self) -> int: ...
    def last_term(self) -> int: ...


class TermLookup(Protocol):
    def term_at(self, index: int) -> int | None: ...


class LogEnds:
    """The last log position that each master is known to have reached.

    ``acknowledged_end`` is the position that the peers remember for the local log.
    """

    def __init__(self, core: LocalLogEnd, log: TermLookup) -> None:
        self.acknowledged_end: LogEnd = (0, 0)
        self._core = core
        self._log = log
        self._others: dict[tuple[str, str], LogEnd] = {}  # by name and incarnation

    def record(self, peer: str, id: str, index: int) -> None:
        """Record that ``peer`` holds the entry at ``index`` of the local log."""
        term = self._log.term_at(index)
        if term is not None:
            self._others[peer, id] = max((term, index), self.end_of(peer, id))

    def end_of(self, peer: str, id: str) -> LogEnd:
        """Return the last known log end of ``peer`` in its incarnation ``id``."""
        return self._others.get((peer, id), (0, 0))

    @property
    def has_lost_entries(self) -> bool:
        """Return whether the local log is missing entries that this master once acknowledged."""
        return (self._core.last_term(), self._core.last_index()) < self.acknowledged_end

    def allows_leader(self, last_term: int, last_index: int) -> bool:
        """Return whether a candidate with this last entry has everything that this master has acknowledged."""
        return (last_term, last_index) >= self.acknowledged_end
