"""Pre-vote and leader stickiness, two extensions of Raft elections that pysyncobj lacks.

Without them, one bad cable can disrupt a healthy cluster. A partitioned master increments its term at every election
timeout. When it reconnects, its higher term forces a working leader to step down.

With pre-vote, a follower whose election timeout expires first asks the other voters whether they would vote for it. It
increments its term and becomes a candidate only if a majority would. With leader stickiness, a voter denies its vote
while it is receiving messages from a leader. Stickiness ends as soon as the connection to the leader breaks, so a
crashed leader is replaced without waiting for the election timeout. The same applies when its host stops acknowledging
packets (raft/leader_probe.py).

Source: Raft thesis, 4.2.3 and 9.6. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

from orchestr8 import limits
from orchestr8.raft.core.messages import Message
from orchestr8.raft.core.pysyncobj_core import ABSENT_VOTER
from orchestr8.raft.core.quorum import is_majority

# A failed pre-vote is retried sooner than a real election would be, because a pre-vote disrupts nothing.
_PRE_VOTE_RETRY_SECONDS = (0.25, 0.5)
_LEADER_LOST_SECONDS = (0.05, 0.3)
_HOST_LOST_SECONDS = (0.06, 0.15)  # the other followers reach their verdicts one ping later
_TIE_SECONDS = 0.05


class ElectionState(Protocol):
    election_deadline: float

    def term(self) -> int: ...
    def last_index(self) -> int: ...
    def last_term(self) -> int: ...
    def leads(self) -> bool: ...
    def leader_name(self) -> str | None: ...
    def last_response(self, peer: str) -> float: ...


class Election:
    """The time of the last message from a leader, and the current pre-vote round."""

    def __init__(self, me: str, core: ElectionState, uniform: Callable[[float, float], float]) -> None:
        self.voters: Sequence[str] = ()  # the other voters, plus ABSENT_VOTER if this master has no vote
        self._me = me
        self._core = core
        self._uniform = uniform
        self._leader_seen_at = float("-inf")  # time of the last message from a valid leader
        self._connected_leader_seen_at = float("-inf")  # the same, but reset when the connection to the leader breaks
        self._round = 0
        self._requested_at = float("-inf")
        self._granted: set[str] | None = None  # the voters that granted a pre-vote; None outside a round

    @property
    def last_contact(self) -> float:
        """Return the time of the last contact with a leader or, on the leader, with a majority; -inf if none yet."""
        responses = sorted((self._core.last_response(peer) for peer in self.voters), reverse=True)
        needed = (len(self.voters) + 1) // 2
        return max(self._leader_seen_at, responses[needed - 1]) if needed else float("inf")

    @property
    def is_requesting_votes(self) -> bool:
        """Return whether this master has started a pre-vote since the last message from a leader."""
        return self._granted is not None

    def leader_heard(self, now: float) -> None:
        self._connected_leader_seen_at = self._leader_seen_at = now
        self._granted = None

    def leader_unreachable(self, now: float) -> None:
        """Stop treating the leader as alive, because the connection to it is lost.

        Messages that it sent earlier may still arrive.
        """
        self._give_up_leader(now + self._uniform(*_LEADER_LOST_SECONDS))

    def leader_host_lost(self, now: float) -> None:
        """Stop treating the leader as alive, because its host acknowledges nothing. Its next message undoes this."""
        self._give_up_leader(now + self._uniform(*_HOST_LOST_SECONDS))

    def _give_up_leader(self, campaign_at: float) -> None:
        self._connected_leader_seen_at = float("-inf")
        self._core.election_deadline = min(self._core.election_deadline, campaign_at)

    def request_pre_votes(self, now: float) -> list[tuple[str, Message]]:
        """Start a pre-vote round and return its requests.

        The core's election deadline is postponed, so that the core does not start a real election meanwhile.
        """
        self._core.election_deadline = now + self._uniform(*_PRE_VOTE_RETRY_SECONDS)
        self._round += 1
        self._requested_at = now
        self._granted = set()
        request: Message = {
            "type": "pre_vote",
            "term": self._core.term() + 1,
            "last_log_index": self._core.last_index(),
            "last_log_term": self._core.last_term(),
            "round": self._round,
        }
        return [(peer, request) for peer in self.voters if peer != ABSENT_VOTER]

    def answer_pre_vote(self, peer: str, request: Message, now: float) -> Message:
        """Return the response to a pre-vote request from ``peer``."""
        ours = (self._core.last_term(), self._core.last_index())
        theirs = (request["last_log_term"], request["last_log_index"])
        granted = request["term"] > self._core.term() and theirs >= ours and not self._follows_or_leads(now)
        if granted and now - self._requested_at < _TIE_SECONDS:
            # Both masters started a pre-vote at once. If both became candidates, each would vote for itself and the
            # vote could split, so only one of them may continue.
            if self._granted is not None and (theirs > ours or peer < self._me):
                self._round += 1  # ignore responses to our own request
            else:
                granted = False
        if granted and self._core.election_deadline > 0.0:
            self._core.election_deadline = max(self._core.election_deadline, now + _TIE_SECONDS)
        return {
            "type": "pre_vote_answer",
            "term": self._core.term(),
            "round": request["round"],
            "granted": granted,
        }

    def receive_pre_vote(self, peer: str, answer: Message) -> None:
        """Count a pre-vote. Once a majority has granted one, the core starts an election at its next tick."""
        if self._granted is None or answer["round"] != self._round or not answer["granted"]:
            return
        self._granted.add(peer)
        if is_majority(len(self._granted.intersection(self.voters)) + 1, len(self.voters) + 1):
            self._granted = None
            self._core.election_deadline = 0.0

    def refuses_vote(self, request: Message, now: float) -> bool:
        """Return whether to ignore a vote request because the leader is alive and is not transferring leadership."""
        return not request["transfer"] and self._follows_or_leads(now)

    def _follows_or_leads(self, now: float) -> bool:
        since = now - limits.ELECTION_SECONDS_MIN
        if self._core.leads():
            followers = sum(self._core.last_response(peer) > since for peer in self.voters)
            return is_majority(followers + 1, len(self.voters) + 1)
        return self._connected_leader_seen_at > since
