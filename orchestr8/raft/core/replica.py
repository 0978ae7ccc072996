"""One master's Raft replica, without any I/O.

Raft replicates one log across several masters. The leader of a term appends entries, and an entry is committed, applied
and acknowledged only after a majority of voters has stored it. Any surviving majority therefore has every acknowledged
write, and a candidate can win an election only if it has them all. Three things could break that guarantee here: a vote
or acknowledgement that is sent before the state behind it is durable, a message from an old term, and a defect in the
library.

The caller (driver.py) passes in messages and completed disk writes, calls ``tick`` after every batch of inputs, and
then collects the messages to send. pysyncobj implements the core algorithm (pysyncobj_core.py). The replica adds a
guard against the library's defects (guard.py), pre-vote and leader stickiness (election.py), and the delay of messages
until the journal is durable (durability.py). The current time is always passed as an argument.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection

from orchestr8 import limits
from orchestr8.raft.core import pysyncobj_core
from orchestr8.raft.core.durability import HeldMessages, LogEnds
from orchestr8.raft.core.election import Election
from orchestr8.raft.core.guard import Guard
from orchestr8.raft.core.messages import Message
from orchestr8.raft.core.pacing import Pacing
from orchestr8.raft.core.proposals import NotApplied, OutcomeCallback, PendingProposals
from orchestr8.raft.core.read_index import ReadCallback, ReadIndex
from orchestr8.raft.core.replica_status import ReplicaStatus, next_idle_heartbeat
from orchestr8.raft.files.journal import Journal
from orchestr8.raft.files.log import AUDIT_ENTRY, REGULAR_ENTRY
from orchestr8.raft.files.snapshot import SnapshotHead
from orchestr8.raft.membership.members import Members
from orchestr8.store.state import State

_DIGESTS_KEPT = 8


class Replica(ReplicaStatus):
    """The Raft state of one master: its role, term, log and membership."""

    def __init__(
        self,
        me: str,
        journal: Journal,
        state: State,
        applied_index: int,
        uniform: Callable[[float, float], float],
        now: float,
        append_batch_bytes: int = limits.APPEND_BATCH_BYTES,
        *,
        id: str = "",
        may_have_lost_data: bool = False,
    ) -> None:
        """Start as a follower whose ``state`` is the result of applying the log up to ``applied_index``.

        ``journal`` provides the membership. ``id`` distinguishes this incarnation of ``me`` from earlier ones that lost
        their data. With ``may_have_lost_data``, the replica stays passive until ``confirm_data_complete`` is called.
        """
        pysyncobj_core.set_now(now)
        self.me = me
        self.id = id
        self.may_have_lost_data = may_have_lost_data
        self.journal = journal
        self.state = state
        self.connected: set[str] = set()
        self.last_heard_at: dict[str, float] = {}  # the time of each peer's last message
        self.disk_full = False
        self.audit_digests: deque[tuple[int, str]] = deque(maxlen=_DIGESTS_KEPT)  # (index, digest); health/audit.py
        self.core = pysyncobj_core.RaftCore(
            me,
            journal,
            self._apply,
            self._send,
            uniform,
            applied_index=applied_index,
            append_batch_bytes=append_batch_bytes,
        )
        self.guard = Guard(self.core, journal)
        self.election = Election(me, self.core, uniform)
        self.held_messages = HeldMessages(journal)
        self.read_index = ReadIndex()
        self.log_ends = LogEnds(self.core, journal)
        self._proposals = PendingProposals(self.core)
        self._transferring: set[str] = set()  # peers that are being sent a snapshot
        self._ids_when_connected: dict[str, str] = {}
        self._refused_in_term: dict[str, int] = {}
        self._out: list[tuple[str, Message]] = []
        self._leading_term: int | None = None
        self._transfer_campaign = False
        self.pacing = Pacing(self.core)
        self._members = Members()
        self._members_version = -1
        self._update_members()

    def restore_commit_index(self, index: int) -> None:
        """Restore the commit index saved before a restart, since there may be no leader to learn it from."""
        self.core.commit_index = max(self.core.commit_index, min(index, self.journal.last_index))

    # -- inputs ------------------------------------------------------------------------------------------------
    def connect(self, peer: str, now: float) -> None:
        pysyncobj_core.set_now(now)
        self.connected.add(peer)
        if peer in self.members.members:
            self._ids_when_connected[peer] = self.members.members[peer].id
        self.core.connected(peer)

    def disconnect(self, peer: str, now: float) -> None:
        """Drop all pending state for ``peer``. After a reconnect, replication resumes from where the logs match."""
        pysyncobj_core.set_now(now)
        self._record_log_end(peer)
        self.connected.discard(peer)
        self._ids_when_connected.pop(peer, None)
        self._transferring.discard(peer)
        self.held_messages.forget(peer)
        if peer == self.core.leader_name():
            self.election.leader_unreachable(now)
        self.core.disconnected(peer)

    def receive(self, peer: str, message: Message, now: float) -> None:
        """Handle a message from the member ``peer``. messages.parse has already validated it."""
        pysyncobj_core.set_now(now)
        self.last_heard_at[peer] = now
        if self.may_have_lost_data or self._is_replaced(peer):
            return
        match message["type"]:
            case "pre_vote":
                answer = self.election.answer_pre_vote(peer, message, now)
                granted = answer["granted"] and self._may_lead(message)
                self._out.append((peer, {**answer, "granted": granted}))
            case "pre_vote_answer":
                self._adopt_term(peer, message["term"])
                self.election.receive_pre_vote(peer, message)
            case "higher_term":
                self._adopt_term(peer, message["term"])
            case "read_probe":
                if message["term"] == self.term and not self.core.leads():
                    self._out.append((peer, {**message, "type": "read_probe_answer"}))
            case "read_probe_answer":
                if message["term"] == self.term and self.core.leads():
                    self.read_index.receive_answer(peer, message)
            case "next_node_idx" if self.held_messages.hold_ack(peer, message):
                pass
            case "request_vote" if self.election.refuses_vote(message, now) or not self._may_lead(message):
                pass
            case "timeout_now" if not self.may_campaign:
                pass
            case _:
                self._deliver(peer, message, now)
        self._update_members()
        self._update_role()

    def journal_flushed(self, now: float) -> None:
        """Release the messages that were waiting for this journal flush."""
        pysyncobj_core.set_now(now)
        outgoing, acks = self.held_messages.release()
        self._out += outgoing
        for peer, message in acks:
            self.receive(peer, message, now)

    def propose(self, entry: bytes, done: OutcomeCallback) -> None:
        """Append ``entry``, whose first byte is its type.

        ``done`` is called once, from a later step, and must not raise.
        """
        if not self.core.leads():
            done(NotApplied())
            return
        self._proposals.submit(entry, done)

    def read(self, reader: ReadCallback) -> None:
        """Call ``reader`` once with the index to apply before a linearizable read, or None if not the leader."""
        if not self.core.leads():
            reader(None)
        else:
            self.read_index.wait(reader)

    def tick(self, now: float) -> None:
        """Advance elections, replication and commits to the time ``now``."""
        pysyncobj_core.set_now(now)
        if self.may_have_lost_data:
            return
        # A single voter is a majority by itself, so a tick would commit entries that are not yet durable.
        if not (self._is_alone and self.journal.dirty):
            self._advance(now)
        if self.leads_with_full_state:
            self._out += self.read_index.next_probes(self.term, self.core.commit_index, now)

    def _advance(self, now: float) -> None:
        self._transfer_campaign = self.core.transfer_in_progress
        if not self._is_alone and not self.core.leads() and 0.0 < self.core.election_deadline < now:
            requests = self.election.request_pre_votes(now)
            if self.may_campaign and not self.disk_full:  # a master that cannot write must not become leader
                self._out += requests
        self.core.doTick(0.0)
        self._transfer_campaign = False
        if not self._is_alone and self.core.election_deadline == 0.0 and not self.core.leads():
            # No peer is connected, so the core did not start an election. Cancel any pending leadership transfer, which
            # would be stale by the time a peer connects.
            self.core.transfer_in_progress = False
            self.core.election_deadline = now + limits.APPEND_PERIOD_SECONDS
        if self.core.leads():
            # Send before the new membership takes effect, so that a removed member receives the entry that removes it.
            self.pacing.send(self.connected, now, to_all=self._members_version != self.journal.members.version)
        self._update_members()
        if self.core.leads() and not self.is_voter and self.core.commit_index >= self.members_index:
            self.transfer_leadership()  # a leader steps down once its own removal is committed (thesis, 4.2.2)
        self._update_role()
        if self.is_idle and self.core.next_append() == now + limits.APPEND_PERIOD_SECONDS:
            self.core.schedule_append(next_idle_heartbeat(now))

    def transfer_leadership(self, avoid: Collection[str] = ()) -> str | None:
        """Ask the most up-to-date peer to start an election immediately, and return its name.

        Return None if no connected voter outside ``avoid`` has the whole log yet.
        """
        candidates = sorted(self.connected & set(self.voting_peers) - set(avoid))
        for peer in sorted(candidates, key=self.core.match_index, reverse=True):
            if self.core.leads() and self.core.transfer_to(peer):
                return peer
        return None

    # -- snapshots ---------------------------------------------------------------------------------------------
    def take_snapshot_requests(self) -> list[str]:
        """Return the peers that need entries which were compacted away.

        These peers receive only empty heartbeats until ``snapshot_ended`` is called for them.
        """
        peers = sorted(self.core.snapshot_requests - self._transferring)
        self.core.snapshot_requests.clear()
        self._transferring |= set(peers)
        return peers

    def snapshot_progress(self, peer: str, now: float) -> None:
        """Treat a snapshot chunk that ``peer`` acknowledged as a heartbeat response."""
        pysyncobj_core.set_now(now)
        if self.core.leads():
            end = self.core.match_index(peer) + 1
            answer = {"type": "next_node_idx", "next_node_idx": end, "reset": False, "success": False}
            self.core.receive(peer, answer)

    def snapshot_ended(self, peer: str, index: int | None, now: float) -> None:
        """Resume replication to ``peer`` after ``index``.

        None means that the transfer failed. The peer will then request another snapshot.
        """
        pysyncobj_core.set_now(now)
        self._transferring.discard(peer)
        if index is not None and self.core.leads():
            answer = {"type": "next_node_idx", "next_node_idx": index + 1, "reset": True, "success": False}
            self.core.receive(peer, answer)

    def install(self, state: State, head: SnapshotHead, now: float) -> bool:
        """Replace the state with a leader's snapshot, which is already durable. Return False if it is not newer."""
        index, term = head.index, head.term
        pysyncobj_core.set_now(now)
        if index <= self.core.applied_index or self.core.leads():
            return False
        self.state = state
        self.journal.restart_at(index, term)
        self.journal.members.set_base(index, head.members)
        self.core.applied_index = index
        self.core.commit_index = max(index, min(self.core.commit_index, self.journal.last_index))
        self._update_members()
        return True

    def confirm_data_complete(self, now: float, *, are_all_new: bool = False) -> None:
        """Start participating in Raft, now that this master is known not to have lost data."""
        self.may_have_lost_data = False
        if are_all_new:  # there is no leader to wait for
            self.election.leader_unreachable(now)
        self.tick(now)

    # -- output ------------------------------------------------------------------------------------------------
    def take_messages(self) -> list[tuple[str, Message]]:
        out, self._out = self._out, []
        return out

    # -- internal ----------------------------------------------------------------------------------------------
    def _record_log_end(self, peer: str) -> None:
        """Record how far the log of ``peer`` is known to reach, before the core discards that information."""
        member = self.members.members.get(peer)
        if member is None:
            return
        if self._leading_term is not None:
            self.log_ends.record(peer, member.id, self.core.match_index(peer))
        elif peer == self.core.leader_name():
            self.log_ends.record(peer, member.id, self.core.commit_index)

    def _deliver(self, peer: str, message: Message, now: float) -> None:
        """Pass a message through the guard to the core, and record contact with the leader."""
        if message.get("entries") and self.journal.bytes_pending > limits.LOG_BYTES_UNSAFE:
            # The disk is too far behind. Treat the message as a heartbeat instead of buffering more entries in memory;
            # the leader will resend them.
            message = {"type": message["type"], "term": message["term"], "commit_index": 0}
        if message["type"] == "append_entries":
            if message["term"] < self.term:
                self._out.append((peer, {"type": "higher_term", "term": self.term}))
                return
            self.election.leader_heard(now)
        passed = self.guard.incoming(peer, message)
        if passed is not None:
            try:
                self.core.receive(peer, passed)
            finally:
                self.guard.delivered()
            # A new leader cannot commit until it has found where a follower's log ends. Only the first refusal skips
            # the wait for the next heartbeat, because a follower that keeps refusing would cause a busy loop.
            if passed.get("reset") and self.core.leads() and self._refused_in_term.get(peer) != self.term:
                self._refused_in_term[peer] = self.term
                self.core.schedule_append(now)
        if message["type"] == "append_entries" and peer not in self.connected:
            self.election.leader_unreachable(now)

    def _send(self, peer: str, message: Message) -> None:
        """Pass an outgoing message through the guard, then send it or hold it until the journal is durable."""
        kind = message["type"]
        if kind == "append_entries" and (
            peer in self._transferring or "prevLogIdx" not in message or self._can_skip_response(peer, message)
        ):
            self._out.append((peer, {"type": kind, "term": message["term"], "commit_index": 0}))
            return
        if kind == "request_vote":
            message = {**message, "transfer": self._transfer_campaign}
        passed = self.guard.outgoing(peer, message)
        if passed is None:
            return
        if not self.held_messages.hold(peer, passed):
            self._out.append((peer, passed))

    def _can_skip_response(self, peer: str, message: Message) -> bool:
        """Return whether a heartbeat can omit the log position, in which case ``peer`` does not respond.

        An idle leader reads a response only when it sends its next heartbeat, so this skips every second response.
        """
        if message["entries"] or not self.is_idle or self.core.match_index(peer) != self.journal.last_index:
            return False
        return self.core.seconds_since_response(peer) < limits.APPEND_PERIOD_SECONDS

    def _adopt_term(self, peer: str, term: int) -> None:
        """Adopt a higher term that ``peer`` reported."""
        if term > self.term:
            # Simulate a vote request that cannot be granted. The core adopts its term, steps down if it is the leader,
            # and does not vote.
            losing_request = {"type": "request_vote", "term": term, "last_log_index": 0, "last_log_term": -1}
            self.core.receive(peer, losing_request)

    def _apply(self, index: int, command: bytes) -> object:
        """Apply a committed entry to the state and return one result per command."""
        if command[:1] == REGULAR_ENTRY:
            return self.state.apply(command[1:])
        if command[:1] == AUDIT_ENTRY:
            self.audit_digests.append((index, self.state.digest()))
        return []  # the entry does not change the state, or has a type from a newer version

    def _update_members(self) -> None:
        """Update the voters, learners and per-peer state if the membership in the log has changed."""
        if self._members_version == self.journal.members.version:
            return
        self._members_version = self.journal.members.version
        before, self._members = self._members, self.journal.members.newest
        current = self._members.members
        renewed = [name for name, member in before.members.items() if name in current and current[name].id != member.id]
        self.peers = tuple(sorted(current.keys() - {self.me}))
        self.voting_peers = tuple(name for name in self._members.voters if name != self.me)
        counted = self.voting_peers if self.is_voter else (*self.voting_peers, pysyncobj_core.ABSENT_VOTER)
        self.core.set_members(counted, self._members.learners, renewed)
        self.election.voters = self.read_index.voters = counted
        self.pacing.set_voters(self.voting_peers, (len(counted) + 1) // 2)
        self._transferring -= {*renewed, *(before.members.keys() - current.keys())}
        if self._is_alone and not self.core.leads():
            self.core.election_deadline = 0.0

    def _update_role(self) -> None:
        """Fail all pending proposals and reads if this master has lost leadership."""
        leading_term = self.term if self.core.leads() else None
        if leading_term == self._leading_term:
            return
        if self._leading_term is not None:
            for peer in self.peers:
                self._record_log_end(peer)
            self.held_messages.forget_acks()
            self._transferring.clear()
            self.read_index.leadership_lost()
            self._proposals.leadership_lost()
        self._leading_term = leading_term
