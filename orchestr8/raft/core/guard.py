"""Filters messages to and from pysyncobj, so that the library's defects cannot lose acknowledged writes.

For example, a follower has entries 1 to 5, and a duplicate message with entry 3 arrives late. Unmodified pysyncobj
truncates the log after entry 2, although entries 4 and 5 match the leader's and were acknowledged. If the leader
crashes now, they are lost. There are five defects, each with its own rule:

        defect                                                 rule
    G1  truncates a follower's log even where entries match    deliver only missing or conflicting entries
    G2  counts an acknowledgement from an old term             drop the acknowledgement
    G3  commits on a message without a log consistency check   do not advance the commit index
    G4  counts the same vote twice                             count each voter once per term
    G5  never catches up across several conflicting batches    go back to the start of the conflicting term

Each rule is a separate method, so that the simulation can disable it and verify that the bug is then detected. The
guard reads the log but never modifies it. It assumes that messages.parse has validated the message and that the sender
is a member.
"""

from __future__ import annotations

from typing import Protocol

from orchestr8.errors import Diverged
from orchestr8.raft.core.messages import Message

# membership/founding.py looks for this prefix in the reason stored on disk to decide whether to keep a log. Do not
# change it.
OVERRULED = "acknowledged writes are only in this log"


class GuardedLog(Protocol):
    """The part of the journal that the guard reads."""

    @property
    def base_index(self) -> int: ...
    @property
    def last_index(self) -> int: ...
    def term_at(self, index: int) -> int | None: ...


class GuardedCore(Protocol):
    """The part of the core that the guard reads."""

    @property
    def commit_index(self) -> int: ...
    def term(self) -> int: ...
    def leads(self) -> bool: ...
    def votes(self, peer: str) -> bool: ...
    def follows(self, peer: str) -> bool: ...


class Guard:
    """Filter for the messages that enter and leave the core."""

    def __init__(self, core: GuardedCore, log: GuardedLog) -> None:
        self._core = core
        self._log = log
        # Set during the delivery of a message: the index to acknowledge instead of the last index of the log.
        self._matched: int | None = None
        self._votes: tuple[int, set[str]] = (0, set())
        self._reset: tuple[str, int, int] | None = None  # leader, term, lowest index requested since the last success

    # -- from a peer to the core -------------------------------------------------------------------------------
    def incoming(self, peer: str, message: Message) -> Message | None:
        """Return the message to deliver, or None to drop it. Call ``delivered`` after the core has handled it."""
        match message["type"]:
            case "append_entries":
                if message["term"] < self._core.term():
                    return None
                if "prevLogIdx" not in message:
                    return self.commit_without_proof(message)
                return self.skip_known_entries(message)
            case "next_node_idx":
                return message if self._core.follows(peer) and self.is_of_this_term(message) else None
            case "response_vote":
                return message if self._core.votes(peer) and self.is_new_vote(peer, message) else None
            case "request_vote" | "timeout_now":
                return message
            case _:
                return None  # apply_command, transmission and any other type that the library would accept

    def delivered(self) -> None:
        self._matched = None

    def skip_known_entries(self, message: Message) -> Message:
        """Deliver only the entries that the log does not already have with the same term (G1)."""
        log = self._log
        matched = message["prevLogIdx"]
        if matched >= log.base_index and log.term_at(matched) != message["prevLogTerm"]:
            return message  # the previous entry is missing or conflicts, so the core requests earlier entries
        new_entries: list[tuple[bytes, int, int]] = []
        for position, (_, index, term) in enumerate(message["entries"]):
            # Entries up to the base are committed, so they are identical on every current or future leader.
            if index > log.base_index and log.term_at(index) != term:
                new_entries = message["entries"][position:]
                break
            matched = index
        if not new_entries:
            self._matched = matched
            end = log.last_index
            commit = min(message["commit_index"], matched)
            return {
                **message,
                "prevLogIdx": end,
                "prevLogTerm": log.term_at(end),
                "entries": [],
                "commit_index": commit,
            }
        if matched < self._core.commit_index and matched < log.last_index:
            raise Diverged(
                f"{OVERRULED}: the leader of term {message['term']} lacks entry {matched + 1}, which is committed here"
            )
        return {**message, "prevLogIdx": matched, "prevLogTerm": log.term_at(matched), "entries": new_entries}

    def commit_without_proof(self, message: Message) -> Message:
        """Leave the commit index unchanged, because the message does not prove that the logs match (G3)."""
        return {**message, "commit_index": min(message["commit_index"], self._core.commit_index)}

    def is_of_this_term(self, message: Message) -> bool:
        """Return whether an acknowledgement belongs to the term in which this master is the leader (G2)."""
        return self._core.leads() and message["term"] == self._core.term()

    def is_new_vote(self, peer: str, message: Message) -> bool:
        """Return whether this is the voter's first vote in the term (G4)."""
        if self._votes[0] != message["term"]:
            self._votes = (message["term"], set())
        if peer in self._votes[1]:
            return False
        self._votes[1].add(peer)
        return True

    # -- from the core to a peer -------------------------------------------------------------------------------
    def outgoing(self, peer: str, message: Message) -> Message | None:
        """Return the message to send to ``peer``, or None to drop it."""
        match message["type"]:
            case "next_node_idx":
                message = self.ask_for_conflict_start(peer, message) if message["reset"] else self.acknowledge(message)
                return {**message, "term": self._core.term()}
            case "append_entries" | "request_vote" | "response_vote" | "timeout_now":
                return message
            case _:
                return None

    def acknowledge(self, message: Message) -> Message:
        """Acknowledge the entries that were matched rather than the end of the log (G1)."""
        if message["success"]:
            self._reset = None
        if self._matched is not None:
            return {**message, "next_node_idx": self._matched + 1}
        return message

    def ask_for_conflict_start(self, peer: str, message: Message) -> Message:
        """Request entries from the start of the conflicting term (G5).

        Until an append succeeds, the requested index never increases.
        """
        log, index, commit = self._log, message["next_node_idx"], self._core.commit_index
        term = log.term_at(index)
        while term is not None and index > commit + 1 and log.term_at(index - 1) == term:
            index -= 1
        if self._reset is not None and self._reset[:2] == (peer, self._core.term()):
            index = min(index, self._reset[2])
        index = max(index, commit + 1)  # must come last: a snapshot may have been installed since the last reset
        self._reset = (peer, self._core.term(), index)
        return {**message, "next_node_idx": index}
