"""The replicated store as the rest of a master uses it: write, read, watch, and run leader-only work.

A write is sent to the leader, in this process or over RPC, and returns when it is applied locally. Transient failures
(no leader, a change of leader, a lost connection) are retried until the caller's time limit expires (timeouts.py), and
the request ID makes the retries safe. The error then tells the caller whether the write may still take effect
(OutcomeUnknown) or not (Unavailable).
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager, suppress
from functools import partial

import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import (
    DeadlineExceeded,
    MasterReplaced,
    NotFound,
    NotLeader,
    OlderMasters,
    OutcomeUnknown,
    TooManyRequests,
    Unavailable,
    from_code,
)
from orchestr8.raft import proposer, transport, write_admission
from orchestr8.raft.admin import RaftAdmin, WritePauses
from orchestr8.raft.core.quorum import no_leader_error
from orchestr8.raft.driver import Driver
from orchestr8.raft.health import audit, feature_level, stats
from orchestr8.raft.health.disk_reserve import DiskReserve
from orchestr8.raft.health.kept_logs import KeptLogs
from orchestr8.raft.health.longer_log import LongerLogFinder
from orchestr8.raft.health.lost_writes import LostWriteDetector
from orchestr8.raft.health.stale_disks import StaleDisks
from orchestr8.raft.health.stats import RaftStatus
from orchestr8.raft.leader_probe import LeaderProbe
from orchestr8.raft.leadership import Leadership, LeadershipTracker
from orchestr8.raft.membership.changes import MembershipManager
from orchestr8.raft.membership.members import MemberChange, Members, RaftSettings, RemoveMember
from orchestr8.raft.proposer import LocalProposer
from orchestr8.raft.timeouts import NO_LIMIT, Answer, TimeLimit, Waits, callers_limit
from orchestr8.raft.watch import StoreWatch
from orchestr8.raft.write_admission import refusal
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer
from orchestr8.store.command import Key, LeaderClaim, Result, StageChunk, SwapState, Txn, encode_command
from orchestr8.store.snapshot import StateDump
from orchestr8.store.view import View
from orchestr8.util.clock import Clock

CHANGE = RpcCall[MemberChange, Members]("raft.change", MASTERS)
_RETRY_SECONDS = 0.25  # upper bound; a change of leader or connection triggers a retry immediately
_TRANSFER_POLL_SECONDS = 0.005


class ReplicatedStore:
    """The handle that ``open_store`` yields."""

    def __init__(
        self, settings: RaftSettings, driver: Driver, transport: transport.PeerTransport, clock: Clock | None
    ) -> None:
        self._settings = settings
        self._clock = clock
        self._driver = driver
        self._transport = transport
        self.auditor = audit.StateAuditor(settings.node_id, driver, transport)
        self.stale_disks = StaleDisks(settings.node_id, driver, transport)
        self.lost_writes = LostWriteDetector(driver, transport)
        self.kept_logs = KeptLogs(driver.disk)
        self.longer_log = LongerLogFinder(driver, transport)
        self._waits = Waits(self._has_leader)
        self.proposer = LocalProposer(settings.node_id, driver, transport, self._waits)
        self.disk_reserve = DiskReserve(settings.node_id, driver, transport, self.transfer_leadership)
        self.feature_level = feature_level.FeatureLevel(
            settings.node_id, driver, transport, lambda raised: self.proposer.commit(encode_command(raised))
        )
        self.proposer.refusal = self._refusal
        driver.free_space = self.disk_reserve.free_space
        self._sync_latency = stats.SyncLatency()
        driver.on_sync = self._sync_latency.add
        self.probe = LeaderProbe(driver, transport)
        self._forwarder = proposer.LeaderForwarder(transport, lambda: driver.replica.leader, self._waits, self.probe)
        self._changes = MembershipManager(driver, transport, self.transfer_leadership)
        self.write_pauses = WritePauses(
            driver, transport, self._forwarder, lambda: self.proposer.commit(encode_command(Txn("", (), ())))
        )
        self.admin = RaftAdmin(driver, transport, self._forwarder, self.transfer_leadership, self._no_leader_error)
        self._leadership = LeadershipTracker(
            settings.node_id, self._serving_term, self._commit_claim, self.propose, driver.changed
        )

    @property
    def node_id(self) -> str:
        return self._settings.node_id

    # -- writing -----------------------------------------------------------------------------------------------
    async def propose(self, txn: Txn | StageChunk | SwapState) -> Result:
        """Commit ``txn`` and return its result once it is applied locally.

        The deadline is that of the caller's cancel scope, up to limits.RPC_CALL_SECONDS_MAX. A transaction without a
        request ID is not retried if it may have been applied.

        Raise the error with which the state machine rejected it (Conflict, AlreadyExists, NotFound, Invalid,
        LimitExceeded), Forbidden if a namespace would exceed its share of the store, TooManyRequests immediately if
        limits.PROPOSALS_IN_FLIGHT writes are in progress, Unavailable if it was not applied by the deadline, and
        OutcomeUnknown if it may have been.
        """
        if self._clock is not None and isinstance(txn, Txn):
            txn = msgspec.structs.replace(txn, unix_millis=self._clock.unix_millis())
        command, limit = encode_command(txn), callers_limit()
        self.proposer.take_slots(1)
        try:
            result = await self._until_applied(command, limit, repeatable=bool(txn.request_id))
        finally:
            self.proposer.free_slots(1)
        if result.error:
            raise from_code(result.error, result.message)
        return result

    async def _until_applied(self, command: bytes, limit: TimeLimit, *, repeatable: bool) -> Result:
        maybe_applied = in_flight = False
        paused: Result | None = None
        started = trio.current_time()
        with suppress(trio.TooSlowError):
            while True:
                in_flight, leader = True, self._driver.replica.leader
                try:
                    if self._driver.replica.leads:
                        _, result = await self.proposer.commit(command, limit)
                    else:
                        index, result = await self._forwarder.propose(command, limit)
                        await self._wait_until_applied(index, limit)
                    if not result.error:
                        return result
                    paused = result if write_admission.is_paused(result) else None
                    waits = trio.current_time() - started < limits.LEVEL_WAIT_SECONDS
                    if paused or (result.error == OlderMasters.code and waits):
                        in_flight = False
                        await self._wait_for_change(limit)  # for the pause to end, or for the feature level to rise
                        continue
                    if not (maybe_applied and write_admission.was_refused(result)):
                        return result
                    # An earlier attempt may have been applied, so this rejection does not prove that the write had no
                    # effect.
                except (OutcomeUnknown, DeadlineExceeded) as error:
                    maybe_applied = True
                    if not repeatable:
                        raise OutcomeUnknown(error.message) from error
                except Unavailable:
                    pass  # there is no leader, or the leader has changed; nothing was applied
                except TooManyRequests:
                    if not maybe_applied:
                        raise
                in_flight = False
                await self._wait_for_leader_other_than(leader, limit)
        if maybe_applied or in_flight:
            raise OutcomeUnknown(
                "the deadline passed before the write was confirmed: read the object to check, or repeat the "
                "same request"
            )
        if paused:
            return paused
        raise self._no_leader_error("nothing was done")

    async def _wait_until_applied(self, index: int, limit: TimeLimit) -> None:
        """Wait until the entry at ``index`` is applied locally. Raises trio.TooSlowError."""
        if self._driver.applied.reached < index:
            applied = Answer[None]()
            self._driver.applied.call_at(index, partial(applied.set, None))
            await self._waits.wait(applied, limit)

    # -- reading -----------------------------------------------------------------------------------------------
    def view(self) -> View:
        """Return a view of the locally applied state. It is valid only until the next await."""
        return self._driver.replica.state.view()

    @property
    def revision(self) -> int:
        return self._driver.replica.state.revision

    def dump(self) -> StateDump:
        """Return a dump of the locally applied state that later changes do not affect."""
        return StateDump(self.revision, self._driver.replica.state.dump_for_backup())

    def digest(self) -> str:
        """Return a digest of the state, which is the same on all masters at the same applied index."""
        return self._driver.replica.state.digest()

    async def read_barrier(self) -> int:
        """Wait until ``view`` includes every write that any master acknowledged before this call.

        Return the revision reached. Raises Unavailable if no leader confirmed the read by the caller's deadline.
        """
        limit, replica = callers_limit(), self._driver.replica
        try:
            while True:
                leader = replica.leader
                try:
                    index = await (self.proposer if leader == replica.me else self._forwarder).read_index(limit)
                except Unavailable:
                    await self._wait_for_leader_other_than(leader, limit)
                    continue
                await self._wait_until_applied(index, limit)
                return replica.state.revision
        except trio.TooSlowError:
            raise self._no_leader_error(
                "this master's data may be stale: to read it anyway, use `get --stale`"
            ) from None

    @asynccontextmanager
    async def watch(self, since_revision: int, topic: Key | None = None) -> AsyncIterator[StoreWatch]:
        """Watch the changes after ``since_revision``. Iteration raises Expired if they are no longer in the history.

        With a ``topic``, the watch wakes only for changes to that key. An empty name or namespace is a wildcard.
        """
        driver = self._driver
        yield StoreWatch(since_revision, lambda: driver.replica.state, driver.advanced, driver.topics, topic)

    # -- the disk ----------------------------------------------------------------------------------------------
    async def begin_segment(self) -> None:
        """Start a new journal segment, and return once no older file will be appended to."""
        await self._driver.begin_segment()

    # -- leadership --------------------------------------------------------------------------------------------
    async def while_leading(self, work: Callable[[Leadership], Awaitable[None]]) -> None:
        """Run ``work`` each time this master becomes leader, and cancel it when leadership is lost. Never returns."""
        await self._leadership.while_leading(work)

    @property
    def leads(self) -> bool:
        """Return whether this master is the leader and has applied all writes acknowledged in earlier terms."""
        return self._driver.replica.leads_with_full_state

    async def transfer_leadership(self, avoid: Collection[str] = ()) -> bool:
        """Transfer leadership to the most up-to-date peer outside ``avoid``, for example before a planned shutdown.

        Return False if this master is still the leader after a second.
        """
        driver = self._driver
        driver.transferring_leadership = True
        try:
            with trio.move_on_after(limits.ELECTION_SECONDS_MIN):
                while driver.replica.leads:
                    if driver.replica.transfer_leadership(avoid) is not None:
                        driver.wake()
                        with trio.move_on_after(limits.APPEND_PERIOD_SECONDS):
                            await driver.changed.wait()
                    else:
                        await trio.sleep(_TRANSFER_POLL_SECONDS)  # acknowledgements are still in flight
        finally:
            driver.transferring_leadership = False
            driver.wake()
        return not driver.replica.leads

    # -- members -----------------------------------------------------------------------------------------------
    @property
    def connected(self) -> Collection[str]:
        """Return the names of the other masters that this one is connected to."""
        return self._driver.replica.connected

    def why_replaced(self) -> str:
        """Return the message for clients if the cluster was recovered or restored without this master, else ""."""
        replacement = self._transport.succession.replacement
        return "" if replacement is None else replacement.message(self.node_id)

    def outlasted_epoch(self) -> int:
        """Return the latest epoch of a recovered or restored copy that this master has met while it had a quorum."""
        return self._transport.succession.outlasted_epoch

    def members(self) -> Members:
        """Return the latest membership in the local log."""
        return self._driver.replica.members

    async def change_members(self, change: MemberChange) -> Members:
        """Commit a membership change from any master, and return the new membership.

        Every change is idempotent, so it is retried if the response is lost. Raise the errors of members.apply_change
        (Conflict, NotFound, AlreadyExists, BadRequest), TooManyRequests, Unavailable if nothing was changed by the
        caller's deadline, and OutcomeUnknown if the change may have been made.
        """
        maybe_made = False
        with trio.move_on_at(callers_limit().patient_until):
            while True:
                leader = self._driver.replica.leader
                if maybe_made and isinstance(change, RemoveMember) and change.name not in self.members().members:
                    return self.members()
                try:
                    if self._driver.replica.leads:
                        return await self._changes.change(change)
                    return await self._forwarder.call_leader(CHANGE, change)
                except (OutcomeUnknown, DeadlineExceeded):
                    maybe_made = True
                except Unavailable:
                    pass
                except NotFound:
                    if maybe_made and isinstance(change, RemoveMember):
                        return self.members()
                    raise
                await self._wait_for_leader_other_than(leader, NO_LIMIT)
        if maybe_made:
            raise OutcomeUnknown(
                "the deadline passed before the change was confirmed: check with orchestr8 master list"
            )
        raise self._no_leader_error("the membership was not changed")

    async def serve_change(self, peer: RpcPeer, params: MemberChange) -> Members:
        self._transport.check_is_member(peer)
        return await self._changes.change(params)

    @property
    def last_contact_seconds(self) -> float | None:
        return stats.last_contact_seconds(self._driver, trio.current_time())

    def status(self) -> RaftStatus:
        now = trio.current_time()
        return stats.raft_status(
            self._driver,
            self._transport,
            stats=stats.collect(self._driver, self.disk_reserve, self._sync_latency, now),
            audit=self.auditor.status(),
            stale_disks=self.stale_disks.status(),
            has_kept_log=self.kept_logs.exist,
            longer_log=self.longer_log.find(),
            now=now,
        )

    # -- internal ----------------------------------------------------------------------------------------------
    async def run(self) -> None:
        self._driver.on_change = self._handle_change
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._waits.run)
            nursery.start_soon(self._leadership.run)
            nursery.start_soon(self._forwarder.run)
            nursery.start_soon(self.probe.run)
            nursery.start_soon(self._changes.run)
            nursery.start_soon(self.auditor.run)
            nursery.start_soon(self.disk_reserve.run)
            nursery.start_soon(self.feature_level.run)
            nursery.start_soon(self.stale_disks.run)
            nursery.start_soon(self.lost_writes.run)
            nursery.start_soon(self.kept_logs.run)
            nursery.start_soon(self.longer_log.run)

    def _refusal(self, command: bytes) -> Result | None:
        level = self._driver.replica.state.level
        full, missing, paused_for = (
            self.disk_reserve.refusal_reason,
            self.feature_level.blocked_by,
            self.write_pauses.paused_for,
        )
        result = refusal(command, self.auditor.refusal_reason, full, level, missing, paused_for)
        if result is not None and result.error == OlderMasters.code and write_admission.is_user_command(command):
            self.feature_level.request_raise()
        return result

    def _serving_term(self) -> int | None:
        replica = self._driver.replica
        return replica.term if replica.leads_with_full_state else None

    async def _commit_claim(self, claim: LeaderClaim) -> Result | None:
        try:
            await self.feature_level.raise_to_base()
            return (await self.proposer.commit(encode_command(claim)))[1]
        except (NotLeader, OutcomeUnknown):
            return None

    def _handle_change(self) -> None:
        """Update everything that depends on the role, leader or membership, in the round in which they changed."""
        self._transport.refresh()
        self._leadership.end_if_lost()
        self._forwarder.leader_changed()

    def _no_leader_error(self, consequence: str) -> Unavailable:
        if reason := self.why_replaced():
            return MasterReplaced(reason)
        # Without a leader, masters keep requesting votes from each other, so a silent master is down or unreachable.
        since = trio.current_time() - limits.LEADER_FALLBACK_SECONDS
        reachable = {peer for peer, at in self._driver.replica.last_heard_at.items() if at >= since}
        if longer_log := self.longer_log.find():
            reachable.add(longer_log)  # a learner receives no vote requests
        return no_leader_error(self.node_id, self._driver.replica.members.voters, reachable, consequence, longer_log)

    def _has_leader(self) -> bool:
        """Return whether this master is the leader, or has recently received a message from the leader."""
        replica, silent_seconds = self._driver.replica, self.last_contact_seconds
        has_recent_contact = silent_seconds is not None and silent_seconds < limits.LEADER_FALLBACK_SECONDS
        return replica.leads or (replica.leader is not None and has_recent_contact)

    async def _wait_for_leader_other_than(self, leader: str | None, limit: TimeLimit) -> None:
        """Wait briefly before the next attempt, unless there is already a new leader. Raises trio.TooSlowError."""
        if self._driver.replica.leader in (None, leader):
            await self._wait_for_change(limit)

    async def _wait_for_change(self, limit: TimeLimit) -> None:
        with trio.fail_at(limit.patient_until), trio.move_on_after(_RETRY_SECONDS):
            await self._driver.changed.wait()
