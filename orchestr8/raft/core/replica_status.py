"""Read-only queries on a replica: the membership, its role, and what it is allowed to do.

The roles are those of the Raft paper: the leader appends entries during its term, followers store them, and a candidate
requests votes. Learners only receive the log. Everything here is derived from the log and the library's state, which
replica.py modifies.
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

_EPSILON_SECONDS = 0.001  # The core compares deadlines with ">", so a wakeup exactly on time would find nothing to do.


class ReplicaStatus:
    """The read-only half of ``Replica`` (replica.py)."""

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
        """Return the latest membership in the local log, whether or not it is committed (Raft thesis, 4.1)."""
        return self._members

    @property
    def members_index(self) -> int:
        return self.journal.members.newest_index

    @property
    def committed_members(self) -> Members:
        """Return the latest membership that is known to be committed."""
        return self.journal.members.at(self.core.commit_index)

    @property
    def level(self) -> int:
        """Return the feature level, which determines the kinds that the state may contain.

        A peer that does not support this level is not allowed to participate.
        """
        return self.state.level

    @property
    def is_voter(self) -> bool:
        return _votes_in(self.members, self.me, self.id)

    @property
    def may_campaign(self) -> bool:
        """Return whether this master may start an election.

        A voter whose removal is not yet committed may still do so, because it may be the only master with that entry
        (thesis, 4.2.2). It does not count its own vote in that case, since the other voters may already have moved on
        to a later membership. A master whose log is missing entries that it once acknowledged may not start an election
        if another voter could still have them.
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
        """Return whether this master is the only voter, and therefore the only possible leader."""
        return not self.voting_peers and self.is_voter

    @property
    def leader(self) -> str | None:
        if self.core.leads():
            return self.me
        if self.election.is_requesting_votes:
            return None  # the core still reports the previous leader
        return self.core.leader_name()

    @property
    def leads(self) -> bool:
        return self.core.leads()

    @property
    def follows(self) -> bool:
        """Return whether another master is the leader and is not transferring leadership to this one."""
        return self.leader not in (None, self.me) and not self.core.transfer_in_progress

    @property
    def term(self) -> int:
        return self.core.term()

    @property
    def applied_index(self) -> int:
        return self.core.applied_index

    @property
    def leads_with_full_state(self) -> bool:
        """Return whether this master is the leader and has applied the no-op entry of its term.

        From then on, its state includes every write that was acknowledged in earlier terms.
        """
        no_op_index = self.core.no_op_index()
        return self.core.leads() and no_op_index is not None and self.core.applied_index >= no_op_index

    @property
    def is_idle(self) -> bool:
        """Return whether this master is the leader and has sent every peer a commit index that covers the whole log."""
        last = self.journal.last_index
        return self.core.leads() and not self._proposals and self.core.commit_index == last == self.core.last_sent[1]

    def is_redundant_acknowledgement(self, message: Message) -> bool:
        """Return whether ``message`` only acknowledges something that is already committed or confirmed.

        Such a message can wait for the next round.
        """
        if message["type"] == "read_probe_answer":
            return not self.read_index.awaits(message)
        confirms = message["type"] == "next_node_idx" and message["success"] and message["term"] == self.term
        return bool(confirms and self.core.leads() and message["next_node_idx"] - 1 <= self.core.commit_index)

    @property
    def waits_for_disk(self) -> bool:
        """Return whether a message or a commit is waiting for the journal to become durable."""
        return bool(self.held_messages) or self._is_alone

    @property
    def has_pending_proposals(self) -> bool:
        return bool(self._proposals)

    @property
    def may_propose(self) -> bool:
        return self.core.leads() and len(self._proposals) < limits.COMMANDS_IN_TICK

    def next_wake(self) -> float:
        """Return the time by which ``tick`` must be called even without input."""
        if self.may_have_lost_data or (self._is_alone and self.journal.dirty):
            return float("inf")  # ``tick`` would do nothing until the journal is durable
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
        """Return whether a new incarnation has replaced ``peer`` since it connected.

        Acknowledgements from the old incarnation must not be credited to the new one. The connection is about to be
        closed.
        """
        member = self.members.members.get(peer)
        return member is not None and self._ids_when_connected.get(peer, member.id) != member.id


def next_idle_heartbeat(now: float) -> float:
    """Return the time of an idle leader's next heartbeat, aligned to a multiple of the period (util/wakeup.py)."""
    period_seconds = limits.APPEND_PERIOD_IDLE_SECONDS
    return ((now + 2 * _EPSILON_SECONDS) // period_seconds + 1) * period_seconds - _EPSILON_SECONDS


def _votes_in(members: Members, name: str, id: str) -> bool:
    return members.is_member(name, id) and members.members[name].voter
