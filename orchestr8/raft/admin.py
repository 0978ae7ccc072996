"""Administrative operations that any master can request from the leader.

``raft.progress`` reports the replication progress of each master, ``raft.hand_over`` transfers leadership, and
``raft.pause`` blocks user writes during a restore.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Collection
from shlex import quote

import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import Conflict, NotFound, NotLeader, OutcomeUnknown, TooManyRequests, Unavailable
from orchestr8.raft.driver import Driver
from orchestr8.raft.proposer import LeaderForwarder
from orchestr8.raft.timeouts import callers_limit
from orchestr8.raft.transport import PeerTransport
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer

# Followers respond once a second. After a network partition, responses stop long before the connections time out.
_SILENT_SECONDS = 5.0


class FollowerProgress(msgspec.Struct, frozen=True):
    """The leader's view of one master. ``silent_seconds`` is None if the master has never sent a message."""

    lag_entries: int
    connected: bool
    silent_seconds: float | None


class LeadershipTransfer(msgspec.Struct, frozen=True):
    to: str = ""  # empty for the most up-to-date master


PROGRESS = RpcCall[None, dict[str, FollowerProgress]]("raft.progress", MASTERS)
TRANSFER_LEADERSHIP = RpcCall[LeadershipTransfer, None]("raft.hand_over", MASTERS)


class RaftAdmin:
    """Progress reports and leadership transfer.

    ``transfer(avoid)`` works like ReplicatedStore.transfer_leadership. ``no_leader_error(consequence)`` returns the
    error that explains why there is no leader.
    """

    def __init__(
        self,
        driver: Driver,
        transport: PeerTransport,
        forwarder: LeaderForwarder,
        transfer: Callable[[Collection[str]], Awaitable[bool]],
        no_leader_error: Callable[[str], Unavailable],
    ) -> None:
        self._driver = driver
        self._transport = transport
        self._forwarder = forwarder
        self._transfer = transfer
        self._no_leader_error = no_leader_error

    async def wait_for_change(self) -> None:
        """Wait until this master's role, leader, connections or membership change."""
        await self._driver.changed.wait()

    # -- progress ------------------------------------------------------------------------------------------------
    async def progress(self) -> dict[str, FollowerProgress]:
        """Return the progress of every master by name.

        Raises Unavailable or OutcomeUnknown if no leader responds.
        """
        if self._driver.replica.leads:
            return self._local_progress()
        return await self._forwarder.call_leader(PROGRESS, None)

    def _local_progress(self) -> dict[str, FollowerProgress]:
        replica, now = self._driver.replica, trio.current_time()
        last_index = replica.journal.last_index
        progress = {replica.me: FollowerProgress(0, True, 0.0)}
        for peer in replica.peers:
            last_seen = replica.last_heard_at.get(peer)
            silent = None if last_seen is None else round(now - last_seen, 1)
            is_connected = peer in replica.connected and silent is not None and silent <= _SILENT_SECONDS
            progress[peer] = FollowerProgress(max(0, last_index - replica.core.match_index(peer)), is_connected, silent)
        return progress

    async def serve_progress(self, peer: RpcPeer, _params: None) -> dict[str, FollowerProgress]:
        self._transport.check_is_member(peer)
        if not self._driver.replica.leads:
            raise NotLeader("this master is not the leader")
        return self._local_progress()

    # -- leadership ----------------------------------------------------------------------------------------------
    async def transfer_leadership(self, to: str) -> str:
        """Transfer leadership and return the new leader.

        Raises Conflict or NotFound if ``to`` cannot become leader, Unavailable if it did not take over, and
        OutcomeUnknown if the leader's response was lost.
        """
        before = await self._wait_for_leader()
        if to == before:
            return before
        self._check_can_lead(to)
        if before == self._driver.replica.me:
            await self._step_down(to)
        else:
            # The leader may step down before it can respond. Any other error is a rejection that the caller must see.
            with contextlib.suppress(OutcomeUnknown, NotLeader):
                await self._forwarder.call_leader(TRANSFER_LEADERSHIP, LeadershipTransfer(to))
        leader = await self._wait_for_leader(other_than=before)
        if to not in ("", leader):
            raise Unavailable(f"{leader} was elected instead of {to}: try again")
        return leader

    async def _wait_for_leader(self, other_than: str | None = None) -> str:
        replica = self._driver.replica
        with trio.move_on_at(callers_limit().patient_until):
            while (leader := replica.leader) is None or leader == other_than:
                await self._driver.changed.wait()
            return leader
        if replica.leader is None:
            raise self._no_leader_error("leadership was not transferred")
        raise OutcomeUnknown(f"{replica.leader} did not confirm the transfer: check with orchestr8 master list")

    def _check_can_lead(self, to: str) -> None:
        members = self._driver.replica.members
        if not to:
            return
        if to not in members.members:
            raise NotFound(f"there is no master {to!r}; the masters are {', '.join(sorted(members.members))}")
        if to not in members.voters:
            raise Conflict(
                f"{to} is a learner and cannot lead; give it a vote first: orchestr8 master grant-vote {quote(to)}"
            )

    async def _step_down(self, to: str) -> None:
        replica = self._driver.replica
        others = [name for name in replica.members.voters if name != replica.me]
        if not others:
            raise Conflict(f"{replica.me} is the only voter: add or promote another master first")
        if to and to not in replica.connected:
            raise Conflict(f"{to} is not connected to the leader, {replica.me}: start it first")
        if not await self._transfer([name for name in others if to not in ("", name)]):
            raise Unavailable(
                f"{to or 'another master'} did not take over within a second: {replica.me} is still the leader"
            )

    async def serve_transfer(self, peer: RpcPeer, params: LeadershipTransfer) -> None:
        self._transport.check_is_member(peer)
        if not self._driver.replica.leads:
            raise NotLeader("this master is not the leader")
        await self._step_down(params.to)


_RESTORES_MAX = 4  # concurrent restores


class _PauseRequest(msgspec.Struct, frozen=True):
    restore_id: str
    seconds: float  # 0 ends the pause


PAUSE = RpcCall[_PauseRequest, None]("raft.pause", MASTERS)


class WritePauses:
    """Blocks user writes on the leader while a restore replaces the state.

    Without the pause, a write could be acknowledged after the old state was backed up but before the new state is
    installed, and would then be in neither. A pause expires automatically, because the restoring master may crash, and
    it does not survive a change of leader. If a restore requested a pause, its swap is accepted only while the pause is
    in effect (write_admission.py).

    ``settle()`` returns when every write that the leader has accepted so far is applied.
    """

    def __init__(
        self,
        driver: Driver,
        transport: PeerTransport,
        forwarder: LeaderForwarder,
        settle: Callable[[], Awaitable[object]],
    ) -> None:
        self._driver = driver
        self._transport = transport
        self._forwarder = forwarder
        self._settle = settle
        self._until: dict[str, float] = {}  # expiry time of each pause, by restore id

    @property
    def paused_for(self) -> Collection[str]:
        """Return the IDs of the restores that are blocking user writes on this leader."""
        if self._until:
            now = trio.current_time()
            self._until = {name: until for name, until in self._until.items() if until > now}
        return self._until

    async def begin(self, restore_id: str) -> None:
        """Pause user writes, and return when all earlier writes are applied.

        The ID must start with write_refusals.PAUSING. Raises Unavailable or OutcomeUnknown.
        """
        await self._send_to_leader(_PauseRequest(restore_id, limits.RESTORE_PAUSE_SECONDS))

    async def end(self, restore_id: str) -> None:
        await self._send_to_leader(_PauseRequest(restore_id, 0))

    async def _send_to_leader(self, request: _PauseRequest) -> None:
        if self._driver.replica.leads:
            await self._apply(request)
            return
        try:
            await self._forwarder.call_leader(PAUSE, request)
        except Unavailable as error:
            raise Unavailable(
                f"the leader cannot pause writes for the restore ({error.message}); nothing was changed"
            ) from error

    async def _apply(self, request: _PauseRequest) -> None:
        if not request.seconds:
            self._until.pop(request.restore_id, None)
            return
        if len(self.paused_for) >= _RESTORES_MAX:
            raise TooManyRequests("too many restores are in progress")
        self._until[request.restore_id] = trio.current_time() + min(request.seconds, limits.RESTORE_PAUSE_SECONDS)
        await self._settle()

    async def serve(self, peer: RpcPeer, params: _PauseRequest) -> None:
        self._transport.check_is_member(peer)
        if not self._driver.replica.leads:
            raise NotLeader("this master is not the leader")
        await self._apply(params)
