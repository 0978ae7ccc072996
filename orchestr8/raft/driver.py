"""Runs a replica in one task and writes its journal in another.

A slow disk must delay acknowledgements but not heartbeats, or every slow fsync would trigger an election. The replica
therefore runs in rounds that never wait for the disk. Each round processes the input, submits proposals in batches,
ticks, sends the messages that are ready, and wakes waiting callers. Writes and fsyncs run concurrently with the rounds.
A round runs only when there is input, a write has become durable, a proposal is waiting, or the replica's next deadline
expires, so an idle master wakes only a few times a second.

A full disk is recoverable: nothing is acknowledged, the leader steps down, and the write is retried. A failed fsync or
an exception from a tick is fatal to the replica and is raised from ``Driver.run``.
"""

from __future__ import annotations

import errno
import math
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import InitVar, dataclass, field

import structlog
import trio

from orchestr8 import limits
from orchestr8.errors import Diverged
from orchestr8.raft import faultpoints
from orchestr8.raft.core.messages import Message
from orchestr8.raft.core.proposals import NotApplied, Proposal, ProposalOutcome, next_entry
from orchestr8.raft.core.replica import Replica
from orchestr8.raft.files.disk import Disk, SyncFailed
from orchestr8.raft.files.recovery import create_next_segment
from orchestr8.raft.files.snapshot import SnapshotHead
from orchestr8.raft.membership.founding import ReopenStore, mark_untrusted
from orchestr8.raft.snapshots import Snapshots
from orchestr8.raft.watch import IndexWaiters, Signal, TopicWaiters
from orchestr8.store.state import State

_DISK_FULL_PAUSE_SECONDS = 1.0
_TIMER_SLACK_SECONDS = 0.5  # a timer that is further away is not postponed, because the next message will come first

_log = structlog.get_logger("orchestr8.raft")


async def no_space_to_free() -> bool:
    return False


@dataclass(slots=True)
class _EntryProposal:
    entry: bytes
    still_wanted: Callable[[], bool]
    answer: Callable[[ProposalOutcome], None]


@dataclass(slots=True)
class Driver:
    """Connects a replica to its disk, its peers and its waiting callers."""

    replica: Replica
    disk: Disk
    newest_snapshot: InitVar[SnapshotHead | None]
    send: Callable[[str, Message], None] = lambda _peer, _message: None
    flush: Callable[[], None] = lambda: None  # sends the queued messages
    send_snapshot: Callable[[str, trio.Nursery], None] = lambda _peer, _nursery: None
    on_change: Callable[[], None] = lambda: None  # called in the round in which the role or leader changed
    snapshots: Snapshots = field(init=False)
    applied: IndexWaiters = field(init=False)
    changed: Signal = field(default_factory=Signal)  # the role or leader changed, or a snapshot was installed
    advanced: Signal = field(default_factory=Signal)  # entries were applied
    topics: TopicWaiters = field(init=False)  # like ``advanced``, for watchers of specific keys
    transferring_leadership: bool = False
    disk_error: str = ""
    free_space: Callable[[], Awaitable[bool]] = no_space_to_free  # returns True if a failed write may be retried
    on_sync: Callable[[float, float], None] = lambda _seconds, _now: None  # how long a block took to become durable
    _inbox: deque[tuple[str, Message | bool]] = field(default_factory=deque)  # True: connected, False: disconnected
    _proposals: deque[Proposal] = field(default_factory=deque)
    _entries: deque[_EntryProposal] = field(default_factory=deque)
    _woken: Signal = field(default_factory=Signal)
    _dirty: trio.Event = field(default_factory=trio.Event)
    _writer_is_idle: bool = False  # the journal task is waiting for records to write
    _begun: Callable[[], Awaitable[None]] | None = None  # waits for a write that a round has already started
    _segment_wanted: bool = False
    _segment_started: Signal = field(default_factory=Signal)
    _capacity_freed: Signal = field(default_factory=Signal)
    _has_input: bool = True  # there is input that no round has processed
    _flushed: bool = False
    _owes_tick: bool = False  # the last round deferred its tick until after the journal flush
    _failure: BaseException | None = None
    _nursery: trio.Nursery | None = None  # while ``run`` runs
    _timer: trio.CancelScope = field(default_factory=trio.CancelScope)  # expires at the replica's next deadline
    _last_reported: tuple[str | None, int, bool, frozenset[str], int, bool] | None = None

    def __post_init__(self, newest_snapshot: SnapshotHead | None) -> None:
        self.snapshots = Snapshots(self.replica, self.disk, newest_snapshot)
        self.applied = IndexWaiters(self.replica.applied_index)
        self.topics = TopicWaiters(lambda: self.replica.state)

    # -- from peers and callers ------------------------------------------------------------------------------
    def connected(self, peer: str) -> None:
        self._inbox.append((peer, True))
        self.wake()

    def disconnected(self, peer: str) -> None:
        self._inbox.append((peer, False))
        self.wake()

    @property
    def has_capacity(self) -> bool:
        return len(self._inbox) < limits.RAFT_PEER_QUEUE_MESSAGES

    async def received(self, peer: str, message: Message) -> None:
        """Queue a message of ``peer``, waiting while the queue is full."""
        while not self.has_capacity:
            await self._capacity_freed.wait()
        self._inbox.append((peer, message))
        self.wake()

    def receive(self, peer: str, messages: Sequence[Message]) -> None:
        """Queue messages after checking ``has_capacity``, and run a round immediately unless they are redundant."""
        self._inbox.extend((peer, message) for message in messages)
        if self.transferring_leadership or not all(map(self.replica.is_redundant_acknowledgement, messages)):
            self.run_round_now()

    def propose(self, proposal: Proposal) -> None:
        self._proposals.append(proposal)
        self.wake()

    async def append_entry(self, entry: bytes, still_wanted: Callable[[], bool] = lambda: True) -> ProposalOutcome:
        """Append an entry that is not a batch of commands, and return its outcome.

        The entry is dropped if ``still_wanted`` returns False just before it would be appended.
        """
        outcomes: list[ProposalOutcome] = []
        settled = trio.Event()

        def answer(outcome: ProposalOutcome) -> None:
            outcomes.append(outcome)
            settled.set()

        self._entries.append(_EntryProposal(entry, still_wanted, answer))
        self.wake()
        await settled.wait()
        return outcomes[0]

    def fail(self, error: Exception) -> None:
        """Shut down the store with ``error``, which was raised outside the driver's own tasks."""
        self._failure = error
        self.wake()

    def propose_all(self, proposals: Sequence[Proposal]) -> None:
        """Submit the proposals immediately if no write is in flight.

        Otherwise they wait, so that they can share the next entry with proposals that arrive in the meantime.
        """
        self._proposals.extend(proposals)
        if self.replica.has_pending_proposals:
            self.wake()
        else:
            self.run_round_now()

    def withdraw(self, proposals: Collection[Proposal]) -> None:
        """Drop abandoned proposals that are not yet in an entry. They would pile up while a disk hangs."""
        self._proposals = deque(each for each in self._proposals if each not in proposals)

    def wake(self) -> None:
        self._has_input = True
        self._woken.fire()

    async def begin_segment(self) -> None:
        """Start a new journal segment, and return once no older file will be appended to."""
        self._segment_wanted = True
        self._dirty.set()
        while self._segment_wanted:
            await self._segment_started.wait()

    def install(self, state: State, head: SnapshotHead) -> bool:
        """Replace the state with a leader's snapshot, which is already on disk under its final name."""
        installed = self.replica.install(state, head, trio.current_time())
        self.changed.fire()
        self.wake()
        return installed

    # -- the task --------------------------------------------------------------------------------------------
    async def run(self) -> None:
        """Run the replica forever.

        If fsync fails or the state diverges from the majority's, mark the files as untrusted for the next start and
        raise ReopenStore. Raises SyncFailed if even the mark cannot be written.
        """
        try:
            await self._run()
        except* (SyncFailed, Diverged) as failed:
            reason = str(failed.exceptions[0])
            _log.error("this master's data can no longer be trusted", reason=reason)
            await mark_untrusted(self.disk, reason)
            raise ReopenStore(reason) from None

    async def _run(self) -> None:
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                nursery.start_soon(self._write_journal)
                nursery.start_soon(self._run_timer)
                while self._failure is None:
                    if self._has_input:  # otherwise ``run_round_now`` has already run the round
                        self._round(trio.current_time(), nursery)
                    if self._has_input or self._failure is not None:
                        await trio.lowlevel.checkpoint()
                    else:
                        await self._woken.wait()
                raise self._failure
        finally:
            self._nursery = None  # late input must not run rounds on a stopped replica

    async def _run_timer(self) -> None:
        """Run a round at each deadline. Rounds only move the timer, which is cheaper than opening a cancel scope."""
        while True:
            with self._timer:
                await trio.sleep_forever()
            self._timer = trio.CancelScope()
            self.run_round_now()

    def run_round_now(self) -> None:
        """Run a round in the calling task, because a task switch would add to the latency of a write."""
        if self._nursery is None:
            self.wake()
            return
        try:
            self._round(trio.current_time(), self._nursery)
        except Exception as error:  # noqa: BLE001 - raised from ``run``, not in the task that brought the input
            self._nursery = None
            self.fail(error)

    def _round(self, now: float, nursery: trio.Nursery) -> None:
        replica = self.replica
        self._has_input = False
        if self._flushed:
            self._flushed = False
            replica.journal_flushed(now)
            self._send_messages()  # send acknowledgements before applying: the leader's client is waiting for them
        while self._inbox:
            peer, message = self._inbox.popleft()
            if message is True:
                replica.connect(peer, now)
            elif message is False:
                replica.disconnect(peer, now)
            else:
                replica.receive(peer, message, now)
        self._capacity_freed.fire()
        if self._entries:
            self._submit_entries()
        if self._proposals:
            self._submit_batches()
        # A follower acknowledges new entries first and applies afterwards, unless its own callers are waiting. If the
        # disk hangs, the next message or the timer triggers a round that cannot append, and that round applies.
        may_append = self._writer_is_idle and self._begun is None
        applies_later = may_append and replica.journal.dirty and not self.applied and replica.follows
        if not applies_later:
            replica.tick(now)
        self._send_messages()  # send before the local write, because the path through a follower's disk takes longer
        if replica.journal.dirty:
            if may_append and not replica.journal.segment_is_full:
                self._begun = self._begin_append()  # do not wait for the journal task to be scheduled
            self._dirty.set()
        for peer in replica.take_snapshot_requests():
            self.send_snapshot(peer, nursery)
        self._report_progress()
        self.snapshots.write_if_due(nursery)
        self._owes_tick = applies_later
        timer = self._timer.deadline
        if not applies_later or timer == math.inf:
            wake = now + _TIMER_SLACK_SECONDS if applies_later else replica.next_wake()
            if wake < timer or timer < min(wake, now + _TIMER_SLACK_SECONDS):
                self._timer.deadline = wake

    def _send_messages(self) -> None:
        if messages := self.replica.take_messages():
            for peer, message in messages:
                self.send(peer, message)
            self.flush()

    def _submit_entries(self) -> None:
        waiting, self._entries = self._entries, deque()
        for proposal in waiting:
            if self.replica.leads and not self.transferring_leadership and proposal.still_wanted():
                self.replica.propose(proposal.entry, proposal.answer)
            else:
                proposal.answer(NotApplied())

    def _submit_batches(self) -> None:
        if not self.replica.leads:
            waiting, self._proposals = self._proposals, deque()
            for proposal in waiting:
                proposal.answer(NotApplied(), 0)
            return
        while self._proposals and self.replica.may_propose and not self.transferring_leadership:
            self.replica.propose(*next_entry(self._proposals))

    def _report_progress(self) -> None:
        replica = self.replica
        if replica.applied_index != self.applied.reached:
            self.applied.advance(replica.applied_index)
            self.advanced.fire()
            self.topics.notify()
            if self._proposals and replica.may_propose:
                self.wake()  # these proposals were blocked by the limit on entries in flight
        version = replica.journal.members.version
        members_committed = replica.core.commit_index >= replica.members_index
        current = (
            replica.leader,
            replica.term,
            replica.leads_with_full_state,
            frozenset(replica.connected),
            version,
            members_committed,
        )
        if current != self._last_reported:
            if self._last_reported is None or current[0] != self._last_reported[0]:
                _log.info("leader", leader=replica.leader, term=replica.term)
            self._last_reported = current
            self.on_change()
            self.changed.fire()

    # -- the journal -------------------------------------------------------------------------------------------
    async def _write_journal(self) -> None:
        journal = self.replica.journal
        while True:
            if not journal.dirty and not self._segment_wanted:
                self._writer_is_idle = True
                self._dirty = trio.Event()
                await self._dirty.wait()
                self._writer_is_idle = False
            begun, self._begun = self._begun, None
            try:
                if begun is None and (journal.segment_is_full or self._segment_wanted):
                    await faultpoints.reach("before_segment_switch", self.replica.me)
                    await create_next_segment(self.disk, journal, self.replica.me)
                    await faultpoints.reach("after_segment_switch", self.replica.me)
                    self._segment_wanted = False
                    self._segment_started.fire()
                if begun is None and not journal.dirty:
                    continue
                end_of_append = begun or self._begin_append()
                await faultpoints.reach("before_journal_sync", self.replica.me)
                started_at = trio.current_time()
                await end_of_append()
                now = trio.current_time()
                self.on_sync(now - started_at, now)
                await faultpoints.reach("after_sync_before_ack", self.replica.me)
            except SyncFailed:
                raise
            except OSError as error:
                if error.errno in (errno.ENOSPC, errno.EDQUOT) and await self.free_space():
                    continue
                self._set_disk_error(str(error))
                await trio.sleep(_DISK_FULL_PAUSE_SECONDS)
                continue
            self._set_disk_error("")
            journal.block_flushed()
            self._flushed = True
            if self._owes_tick or self.replica.waits_for_disk:
                self.run_round_now()

    def _begin_append(self) -> Callable[[], Awaitable[None]]:
        block = self.replica.journal.take_block()
        return self.disk.begin_append(block.segment, block.offset, block.data)

    def _set_disk_error(self, error: str) -> None:
        if error != self.disk_error:
            if error:
                _log.error("cannot write the journal; no writes are acknowledged until the disk recovers", reason=error)
            else:
                _log.info("the journal is writable again")
        self.disk_error = error
        self.replica.disk_full = bool(error)
