"""One simulated master, with a real replica, journal, snapshots and state, and a simulated driver, disk and clock.

It mirrors the production driver in virtual time: blocks are written one at a time and become durable later, a write to
a full disk is retried after a pause, and a failed fsync terminates the process. A crash keeps all durable data and a
random prefix of the block being written, which may end in zeros.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from orchestr8.raft.core.proposals import OutcomeCallback
from orchestr8.raft.core.replica import ReadCallback, Replica
from orchestr8.raft.files import journal as journals
from orchestr8.raft.files import snapshot
from orchestr8.raft.files.journal import Block, Journal
from orchestr8.raft.files.log import REGULAR_ENTRY
from orchestr8.raft.files.recovery import align_journal
from orchestr8.raft.membership.members import Members, members_to_contact
from orchestr8.store.state import State

if TYPE_CHECKING:
    from tests.simulation.replica.world import World

_SEGMENT_BYTES = 3_000
_FULL_PAUSE_SECONDS = 1.0  # driver._DISK_FULL_PAUSE_SECONDS


class Node:
    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.replica: Replica | None = None
        self.files: dict[str, bytes] = {}
        self.snapshot: tuple[snapshot.SnapshotHead, bytes] | None = None
        self.life = 0
        self.id = ""  # of this incarnation
        self.founding: Members = world.founders  # the membership at the start of its log
        self.enrolled = name in world.founders.members  # a node that is not enrolled stays stopped
        self._members_seen = (-1, False)
        self._rate = 1.0 + world.random.uniform(-world.faults.clock_drift, world.faults.clock_drift)
        self._offset = world.random.uniform(1.0, 1e6)
        self._writing: Block | None = None
        self._wake_at = float("inf")
        self._slow_until = self._full_until = self._write_after = 0.0
        self._sync_fails = False
        self._waiting: list[tuple[int, Callable[[], None]]] = []

    def time(self) -> float:
        """Return this master's local time, which differs from that of every other master."""
        return self.world.now * self._rate + self._offset

    # -- lifecycle ---------------------------------------------------------------------------------------------
    def start(self) -> None:
        world = self.world
        recovered = journals.recover(sorted(self.files.items()))
        if recovered.torn is not None:
            name, size = recovered.torn
            self.files[name] = self.files[name][:size]
        journal, state, applied = recovered.journal, State(), 1
        head = None
        if self.snapshot is not None:
            head, chunks = snapshot.decode(self.snapshot[0].name, self.snapshot[1])
            state, applied = State.load(chunks), head.index
        align_journal(journal, head, self.founding)
        if journal.segment == 0:
            self._next_segment(journal)
        self.replica = replica = world.replica_class(
            self.name,
            journal,
            state,
            applied,
            world.random.uniform,
            self.time(),
            append_batch_bytes=world.faults.append_batch_bytes,
            id=self.id,
        )
        replica.guard = world.guard_class(replica.core, journal)
        self.life += 1
        self._members_seen = (-1, False)
        self._writing = None
        self._wake_at = float("inf")
        self._waiting.clear()
        world.checks.watch(self, replica)
        world.wire.connect_all(self.name)
        self.step()

    def crash(self) -> None:
        if self.replica is None:
            return
        random = self.world.random
        block, self._writing = self._writing, None
        if block is not None:
            kept = block.data[: random.randint(0, len(block.data))]
            if kept and random.random() < 0.3:
                hole = random.randrange(len(kept))
                kept = kept[:hole] + b"\0" * (len(kept) - hole)
            self._put(block, kept)
        self.replica = None
        self.life += 1
        self._sync_fails = False
        for way in self.world.wire.links:
            if self.name in way:
                self.world.wire.disconnect(way)

    def crash_for(self, seconds: float) -> None:
        if self.replica is None:
            return
        self.world.record("{} crashes", self.name)
        self.crash()
        life = self.life

        def again() -> None:
            if self.replica is None and self.life == life and self.enrolled:
                self.world.record("{} starts again", self.name)
                self.start()

        self.world.at(seconds, again)

    def start_over(self, id: str, members: Members) -> None:
        """Start with an empty disk as ``id`` in ``members``, and catch up from the leader."""
        name, data = Journal().next_segment()
        self.id, self.founding = id, members
        self.files, self.snapshot = {name: data}, None
        self.enrolled = True
        self.start()

    def leave(self) -> None:
        """Remove this master and its disk."""
        self.crash()
        self.files, self.snapshot = {}, None
        self.enrolled = False
        self.life += 1

    def step(self) -> None:
        """Run one round of the driver, as after any input."""
        replica, world = self.replica, self.world
        if replica is None:
            return
        replica.tick(self.time())
        world.checks.look(self, replica)
        members = (replica.journal.members.version, replica.core.commit_index >= replica.members_index)
        if members != self._members_seen:
            self._members_seen = members
            world.wire.members_changed(self.name, members_to_contact(replica.members, replica.committed_members))
        for peer, message in replica.take_messages():
            world.wire.send(self.name, peer, message)
        for peer in replica.take_snapshot_requests():
            self._send_snapshot(replica, peer)
        if replica.journal.dirty and self._writing is None and world.now >= self._write_after:
            self._write(replica)
        if self._waiting:
            due = [answer for index, answer in self._waiting if index <= replica.applied_index]
            self._waiting = [each for each in self._waiting if each[0] > replica.applied_index]
            for answer in due:
                answer()
        wake = replica.next_wake()
        if wake < self._wake_at:
            self._wake_at = wake
            # round up, because waking too early would busy-loop
            seconds = (wake - self._offset) / self._rate - world.now + 1e-6
            world.at(max(0.0, seconds), lambda: self._wake(wake))

    def _wake(self, wake: float) -> None:
        if self._wake_at == wake:
            self._wake_at = float("inf")
            self.step()

    # -- client requests ---------------------------------------------------------------------------------------
    def submit(self, entry: bytes, done: OutcomeCallback) -> None:
        if self.replica is not None:
            self.replica.propose(REGULAR_ENTRY + entry, done)
            self.step()

    def read(self, reader: ReadCallback) -> None:
        """Request the index that must be applied before a linearizable read."""
        if self.replica is not None:
            self.replica.read(reader)
            self.step()

    def when_applied(self, index: int, answer: Callable[[], None]) -> None:
        """Call ``answer`` once ``index`` is applied, unless this process crashes first."""
        if self.replica is not None and self.replica.applied_index >= index:
            answer()
        else:
            self._waiting.append((index, answer))

    # -- the disk ----------------------------------------------------------------------------------------------
    def slow_disk(self, seconds: float) -> None:
        self.world.record("the disk of {} is slow for {:.1f} s", self.name, seconds)
        self._slow_until = self.world.now + seconds

    def fill_disk(self, seconds: float) -> None:
        self.world.record("the disk of {} is full for {:.1f} s", self.name, seconds)
        self._full_until = self.world.now + seconds

    def fail_next_sync(self) -> None:
        self._sync_fails = True

    def heal(self) -> None:
        self._slow_until = self._full_until = 0.0
        self._sync_fails = False
        if self.replica is None and self.enrolled:
            self.start()

    def _write(self, replica: Replica) -> None:
        world, full = self.world, self.world.now < self._full_until
        replica.disk_full = full
        segment_is_full = replica.journal.offset > _SEGMENT_BYTES
        if segment_is_full and not full:
            self._next_segment(replica.journal)
        block = replica.journal.take_block()
        if full:
            if not segment_is_full:  # otherwise creating the next segment would already have failed
                self._put(block, block.data[: world.random.randint(0, len(block.data) - 1)])
            self._write_after = world.now + _FULL_PAUSE_SECONDS
            world.at(_FULL_PAUSE_SECONDS, self.step)
            return
        self._writing = block
        seconds = max(world.pick(world.faults.sync_seconds), self._slow_until - world.now)
        world.at(seconds, lambda life=self.life: self._written(life))  # type: ignore[misc]

    def _written(self, life: int) -> None:
        if self.life != life or self.replica is None or self._writing is None:
            return
        if self._sync_fails:
            self.world.record("an fsync of {} fails: its process ends", self.name)
            self.crash_for(self.world.pick((0.05, 1.5)))
            return
        block, self._writing = self._writing, None
        self._put(block, block.data)
        self.replica.journal.block_flushed()
        self.replica.journal_flushed(self.time())
        self.step()

    def _put(self, block: Block, data: bytes) -> None:
        self.files[block.segment] = self.files[block.segment][: block.offset] + data

    def _next_segment(self, journal: Journal) -> None:
        name, data = journal.next_segment()
        self.files[name] = data
        journal.segment_created(len(data))

    # -- snapshots and leadership transfer ---------------------------------------------------------------------
    def take_snapshot(self, keep_entries: int) -> None:
        """Take a snapshot and compact the log, so that lagging followers need a snapshot from the leader."""
        replica = self.replica
        if replica is None or (self.snapshot is not None and self.snapshot[0].index >= replica.applied_index):
            return
        term = replica.journal.term_at(replica.applied_index)
        assert term is not None
        head = snapshot.SnapshotHead(replica.applied_index, term, replica.journal.members.at(replica.applied_index))
        self.snapshot = (head, b"".join(snapshot.encode(head, replica.state.dump())))
        replica.journal.compact(replica.journal.compaction_index(head.index, keep_entries, 10**9))
        for name in replica.journal.take_obsolete_segments():
            del self.files[name]
        self.world.record("{} takes a snapshot at {}", self.name, head.index)

    def transfer(self) -> None:
        if self.replica is not None:
            peer = self.replica.transfer_leadership()
            if peer is not None:
                self.world.record("{} hands over to {}", self.name, peer)
            self.step()

    def _send_snapshot(self, replica: Replica, peer: str) -> None:
        world, wire, way = self.world, self.world.wire, (self.name, peer)
        life, session, sent, term = self.life, wire.links[way].session, self.snapshot, replica.term

        def arrive() -> None:
            index = None
            if sent is not None and wire.passes(way) and wire.links[way].session == session:
                index = world.nodes[peer]._install(self.name, sent, term)
            if self.life == life and self.replica is not None:
                self.replica.snapshot_ended(peer, index, self.time())
                self.step()

        world.at(world.pick((0.02, 0.3)), arrive)

    def _install(self, leader: str, sent: tuple[snapshot.SnapshotHead, bytes], term: int) -> int | None:
        """Install a snapshot and return its index, or None if it was not installed."""
        replica = self.replica
        if replica is None or term < replica.term or replica.leader != leader or self.world.now < self._full_until:
            return None
        if sent[0].index <= replica.applied_index:
            return None
        head, chunks = snapshot.decode(sent[0].name, sent[1])
        self.snapshot = sent  # persist the snapshot first
        if self.world.random.random() < 0.05 and self.world.faulty:
            self.crash_for(self.world.pick((0.05, 1.5)))  # crash between saving the snapshot and updating the journal
            return None
        installed = replica.install(State.load(chunks), head, self.time())
        self.world.happened["install"] += 1
        self.world.record("{} installs the snapshot of {} at {}", self.name, leader, head.index)
        self.step()
        return head.index if installed else None
