"""Answer questions about one master's part in Raft: who the members are, what its role is, and what it may do.

The roles are those of the Raft paper: a leader appends entries for one term, followers store them, and a candidate asks
for votes. Learners only receive the log. The answers follow from the log and the library's state, which replica.py
changes.
"""

from __future__ import annotations

from orchestr8 import limits
from orchestr8.raft.core.durability import HeldMessages, LogEnds
from orchestr8.raft.core.election import Election
from orchestr8.raft.core.messages import Message
from orchestr8.raft.core.pacing import Pacing
from orchestr8.raft.core.proposals import PendingProposals
from orchestr8.raft.core.pysyncobj_core import RaftCore
from orchestr8.raft.core.read_index import ReadIndex
from orchestr8.raft.files.journal import Journal
from orchestr8.raft.membership.members import Members
from orchestr8.store.state import State

_EPSILON_SECONDS = 0.001  # the core compares with "later than": a wake exactly on time would find nothing to do


class ReplicaStatus:
    """Hold what a replica (replica.py) knows, and answer from it without changing anything."""

    me: str
    id: str
    journal: Journal
    state: State
    core: RaftCore
    election: Election
    held_messages: HeldMessages
    log_ends: LogEnds
    read_index: ReadIndex
    pacing: Pacing
    may_have_lost_data: bool
    peers: tuple[str, ...]  # the other members
    voting_peers: tuple[str, ...]
    _members: Members
    _proposals: PendingProposals
    _ids_when_connected: dict[str, str]

    @property
    def members(self) -> Members:
        """Return the members that the newest entry of the local log names, committed or not (Raft thesis, 4.1)."""
        return self._members

    @property
    def members_index(self) -> int:
        return self.journal.members.newest_index

    @property
    def committed_members(self) -> Members:
        """Return the members that the newest entry known to be committed names."""
        return self.journal.members.at(self.core.commit_index)

    @property
    def level(self) -> int:
        """Return the feature level: the state may hold kinds up to it.

        A peer that does not know all of them takes no part.
        """
        return self.state.level

    @property
    def is_voter(self) -> bool:
        return _votes_in(self.members, self.me, self.id)

    @property
    def may_campaign(self) -> bool:
        """Tell whether this master may start an election.

        It may also do so as a voter that an uncommitted entry removes, because nobody else may hold that entry (thesis,
        4.2.2); it does not count its own vote then, as the voters may have gone on to other members already. It may not
        while its log lacks entries that it once acknowledged, if any other voter could still have them.
        """
        if self.voting_peers and self.log_ends.has_lost_entries:
            return False
        return self.is_voter or _votes_in(self.committed_members, self.me, self.id)

    @property
    def role(self) -> str:
        if self.core.leads():
            return "leader"
        if self.me not in self.members.members:
            return "removed"
        if not self.is_voter:
            return "learner"
        return "candidate" if self.core.is_candidate() else "follower"

    @property
    def _is_alone(self) -> bool:
        """Tell whether this master is the only voter, so that nobody else could lead."""
        return not self.voting_peers and self.is_voter

    @property
    def leader(self) -> str | None:
        if self.core.leads():
            return self.me
        if self.election.is_requesting_votes:
            return None  # the core keeps the name of a dead leader
        return self.core.leader_name()

    @property
    def leads(self) -> bool:
        return self.core.leads()

    @property
    def follows(self) -> bool:
        """Tell whether another master leads, and has not asked this one to take over."""
        return self.leader not in (None, self.me) and not self.core.transfer_in_progress

    @property
    def term(self) -> int:
        return self.core.term()

    @property
    def applied_index(self) -> int:
        return self.core.applied_index

    @property
    def leads_with_full_state(self) -> bool:
        """Tell whether this master leads and has applied the entry that opened its term.

        From then on its state holds everything that was acknowledged before that term.
        """
        opened = self.core.no_op_index()
        return self.core.leads() and opened is not None and self.core.applied_index >= opened

    @property
    def is_idle(self) -> bool:
        """Tell whether this master leads and has told every peer that its whole log is committed."""
        last = self.journal.last_index
        return self.core.leads() and not self._proposals and self.core.commit_index == last == self.core.last_sent[1]

    def is_redundant_acknowledgement(self, message: Message) -> bool:
        """Tell whether ``message`` only acknowledges what this leader knows to be committed or confirmed.

        Such a message can wait for the next round.
        """
        if message["type"] == "read_probe_answer":
            return not self.read_index.awaits(message)
        confirms = message["type"] == "next_node_idx" and message["success"] and message["term"] == self.term
        return bool(confirms and self.core.leads() and message["next_node_idx"] - 1 <= self.core.commit_index)

    @property
    def waits_for_disk(self) -> bool:
        """Tell whether a message or a commit is waiting for the journal to become durable."""
        return bool(self.held_messages) or self._is_alone

    @property
    def has_pending_proposals(self) -> bool:
        return bool(self._proposals)

    @property
    def may_propose(self) -> bool:
        return self.core.leads() and len(self._proposals) < limits.COMMANDS_IN_TICK

    def next_wake(self) -> float:
        """Return the time by which ``tick`` must be called even if nothing came in."""
        if self.may_have_lost_data or (self._is_alone and self.journal.dirty):
            return float("inf")  # ``tick`` would do nothing before the journal is safe
        if self.core.applied_index < self.core.commit_index:
            return 0.0
        if not self.peers and self._is_alone:
            return float("inf") if self.core.leads() else self.core.election_deadline
        if self.core.leads():
            return min(self.core.next_append(), self.read_index.next_wake(), self.pacing.due_at) + _EPSILON_SECONDS
        return self.core.election_deadline + _EPSILON_SECONDS

    def _may_lead(self, candidate: Message) -> bool:
        return self.log_ends.allows_leader(candidate["last_log_term"], candidate["last_log_index"])

    def _is_replaced(self, peer: str) -> bool:
        """Tell whether ``peer`` was replaced in the members after it connected.

        What its former incarnation acknowledged must not count for its successor. The connection is about to end.
        """
        member = self.members.members.get(peer)
        return member is not None and self._ids_when_connected.get(peer, member.id) != member.id


def next_idle_heartbeat(now: float) -> float:
    """Return when an idle leader's next heartbeat is due, so that it wakes on a multiple of the period (wakeup.py)."""
    period_seconds = limits.APPEND_PERIOD_IDLE_SECONDS
    return ((now + 2 * _EPSILON_SECONDS) // period_seconds + 1) * period_seconds - _EPSILON_SECONDS


def _votes_in(members: Members, name: str, id: str) -> bool:
    return members.is_member(name, id) and members.members[name].voter
