"""Answer what operators and restores ask of the leader, from any master.

``raft.progress`` tells how far the other masters are, ``raft.hand_over`` transfers leadership, and ``raft.pause`` makes
users' writes wait. A leader of an older version may know none of them: then there are no figures, leadership moves by
stopping that leader, and a restore has to wait for its upgrade.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Collection
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import Conflict, NotFound, NotLeader, OutcomeUnknown, TooManyRequests, Unavailable
from orchestr8.raft.driver import Driver
from orchestr8.raft.proposer import LeaderForwarder
from orchestr8.raft.transport import PeerTransport
from orchestr8.raft.waits import callers_limit
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService

PROGRESS = "raft.progress"
TRANSFER_LEADERSHIP = "raft.hand_over"
_SILENT_SECONDS = 5.0  # a follower answers once a second; a cut network shows by silence before connections break


class FollowerProgress(msgspec.Struct, frozen=True):
    """Describe one master as the leader sees it; ``silent_seconds`` is None if it was never heard."""

    lag_entries: int
    connected: bool
    silent_seconds: float | None


class LeadershipTransfer(msgspec.Struct, frozen=True):
    """Ask the leader to hand over to ``to``, or with "" to the master that has most of the log."""

    to: str = ""


class RaftAdmin:
    """Report the progress of the masters, and transfer leadership.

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

    def service(self) -> RpcService:
        return RpcService({PROGRESS: self._serve_progress, TRANSFER_LEADERSHIP: self._serve_transfer}, roles=(MASTERS,))

    async def wait_for_change(self) -> None:
        """Wait until the role, the leader, the connections or the members change here."""
        await self._driver.changed.wait()

    # -- progress ------------------------------------------------------------------------------------------------
    async def progress(self) -> dict[str, FollowerProgress]:
        """Return the progress of every master by name.

        Raise Unavailable or OutcomeUnknown when no leader answers, and NotFound when an older version leads.
        """
        if self._driver.replica.leads:
            return self._local_progress()
        return msgspec.convert(await self._forwarder.call_leader(PROGRESS, None), dict[str, FollowerProgress])

    def _local_progress(self) -> dict[str, FollowerProgress]:
        replica, now = self._driver.replica, trio.current_time()
        last_index = replica.journal.last_index
        progress = {replica.me: FollowerProgress(0, True, 0.0)}
        for peer in replica.peers:
            heard = replica.last_heard_at.get(peer)
            silent = None if heard is None else round(now - heard, 1)
            is_connected = peer in replica.connected and silent is not None and silent <= _SILENT_SECONDS
            progress[peer] = FollowerProgress(max(0, last_index - replica.core.match_index(peer)), is_connected, silent)
        return progress

    async def _serve_progress(self, peer: RpcPeer, _params: Any) -> Any:
        self._transport.check_is_member(peer)
        if not self._driver.replica.leads:
            raise NotLeader("this master does not lead")
        return msgspec.to_builtins(self._local_progress())

    # -- leadership ----------------------------------------------------------------------------------------------
    async def transfer_leadership(self, to: str) -> str:
        """Transfer leadership and return the new leader.

        Raise Conflict or NotFound when ``to`` cannot lead, Unavailable when it did not take over, and OutcomeUnknown
        when the leader's answer was lost.
        """
        before = await self._wait_for_leader()
        if to == before:
            return before
        self._check(to)
        if before == self._driver.replica.me:
            await self._step_down(to)
        else:
            # The leader may step down before it can answer. Every other error is a refusal that the caller must see.
            with contextlib.suppress(OutcomeUnknown, NotLeader):
                await self._forwarder.call_leader(TRANSFER_LEADERSHIP, msgspec.to_builtins(LeadershipTransfer(to)))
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

    def _check(self, to: str) -> None:
        now = self._driver.replica.members
        if not to:
            return
        if to not in now.members:
            raise NotFound(f"there is no master {to!r}; there are {', '.join(sorted(now.members))}")
        if to not in now.voters:
            raise Conflict(f"{to} is a learner and cannot lead: orchestr8 master promote {to}")

    async def _step_down(self, to: str) -> None:
        replica = self._driver.replica
        others = [name for name in replica.members.voters if name != replica.me]
        if not others:
            raise Conflict(f"{replica.me} is the only voter: add or promote another master first")
        if to and to not in replica.connected:
            raise Conflict(f"{to} is not connected to {replica.me}, which leads: start it first")
        if not await self._transfer([name for name in others if to not in ("", name)]):
            raise Unavailable(f"{to or 'no other master'} did not take over within a second: {replica.me} still leads")

    async def _serve_transfer(self, peer: RpcPeer, params: Any) -> None:
        self._transport.check_is_member(peer)
        if not self._driver.replica.leads:
            raise NotLeader("this master does not lead")
        await self._step_down(msgspec.convert(params, LeadershipTransfer).to)


PAUSE = "raft.pause"
_RESTORES_MAX = 4  # at the same time


class _PauseRequest(msgspec.Struct, frozen=True):
    restore_id: str
    seconds: float  # 0 ends the pause


class WritePauses:
    """Make users' writes wait on the leader while a restore replaces the state.

    Otherwise a write could be acknowledged after the backup of the old state was made and before the new state is in
    place: it would be in neither. A pause ends by itself, because the master that restores may die, and it ends with
    its leader. The swap of a restore that asked for a pause is accepted only while the pause lasts (write_refusals.py).
    ``settle()`` returns when everything that the leader has accepted so far is applied.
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
        self._until: dict[str, float] = {}  # the end of each restore's pause, by its id

    def service(self) -> RpcService:
        return RpcService({PAUSE: self._serve}, roles=(MASTERS,))

    @property
    def paused_for(self) -> Collection[str]:
        """Return the restores for which users' writes wait on this leader."""
        if self._until:
            now = trio.current_time()
            self._until = {name: until for name, until in self._until.items() if until > now}
        return self._until

    async def begin(self, restore_id: str) -> None:
        """Pause users' writes, and return when all earlier ones are applied.

        The id must begin with write_refusals.PAUSING. Raise Unavailable or OutcomeUnknown.
        """
        await self._ask(_PauseRequest(restore_id, limits.RESTORE_PAUSE_SECONDS))

    async def end(self, restore_id: str) -> None:
        await self._ask(_PauseRequest(restore_id, 0))

    async def _ask(self, request: _PauseRequest) -> None:
        if self._driver.replica.leads:
            await self._apply(request)
            return
        try:
            await self._forwarder.call_leader(PAUSE, msgspec.to_builtins(request))
        except Unavailable as error:
            raise Unavailable(
                f"the leader cannot let writes wait for the restore ({error.message}); if it runs an older version,"
                " upgrade it first; nothing was changed"
            ) from error

    async def _apply(self, request: _PauseRequest) -> None:
        if not request.seconds:
            self._until.pop(request.restore_id, None)
            return
        if len(self.paused_for) >= _RESTORES_MAX:
            raise TooManyRequests("several restores are under way")
        self._until[request.restore_id] = trio.current_time() + min(request.seconds, limits.RESTORE_PAUSE_SECONDS)
        await self._settle()

    async def _serve(self, peer: RpcPeer, params: Any) -> None:
        self._transport.check_is_member(peer)
        if not self._driver.replica.leads:
            raise NotLeader("this master does not lead")
        await self._apply(msgspec.convert(params, _PauseRequest))
