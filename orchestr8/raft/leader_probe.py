"""Notices that the leader's host is gone, sooner than the election timeout would.

A shorter election timeout would also replace a leader that is merely slow. However, a kernel acknowledges TCP segments
even while its processes are starved or stopped. A follower that is waiting for the leader therefore pings it, and
watches the kernel's counters of that connection. If several pings leave and nothing at all comes back, the follower
acts as if the connection had closed. It still needs a majority of pre-votes, so it asks the other followers to probe
too, and each of them judges only by its own connection.

A wrong verdict can at worst cause an election. Reads and writes are confirmed by a majority, never by a clock. An idle
follower sends no pings, and neither does one that reaches the leader over a WAN, where queues delay acknowledgements.
"""

from __future__ import annotations

import msgspec
import structlog
import trio

from orchestr8.raft.driver import Driver
from orchestr8.raft.transport import PeerTransport
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer
from orchestr8.rpc.tcp_state import TcpState
from orchestr8.util.wakeup import Wakeup

_PERIOD_SECONDS = 0.05  # Linux usually delays an acknowledgement by up to 40 ms
_PINGS = 5
_SEGMENTS_MIN = 4  # after packet loss, TCP holds pings back, and a ping that never left proves nothing
_PINGS_MAX = 20  # by then, the election timeout takes over
_LAN_ROUND_TRIP_SECONDS = 0.005

_log = structlog.get_logger("orchestr8.raft")


class ProbeParams(msgspec.Struct, frozen=True):
    """The leader whose host has not acknowledged the caller's ping."""

    leader: str


PROBE_LEADER = RpcCall[ProbeParams, None]("raft.probe_leader", MASTERS)


class LeaderProbe:
    """Probes the leader's host while this master waits for a response, or when another follower asks it to."""

    def __init__(self, driver: Driver, transport: PeerTransport) -> None:
        self._driver = driver
        self._transport = transport
        self._calls = 0
        self._is_requested = False
        self._woken = Wakeup()

    def call_started(self) -> None:
        self._calls += 1
        self._woken.set()

    def call_ended(self) -> None:
        self._calls -= 1

    async def serve(self, peer: RpcPeer, params: ProbeParams) -> None:
        self._transport.check_is_member(peer)
        if params.leader == self._driver.replica.leader:
            self._is_requested = True
            self._woken.set()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                if not self._calls:
                    await self._woken.wait()
                await self._check_leader(nursery)

    async def _check_leader(self, nursery: trio.Nursery) -> None:
        """Ping the leader if its connection is quiet for a period, and return when there is a verdict."""
        is_requested, self._is_requested = self._is_requested, False
        replica = self._driver.replica
        leader = replica.leader or ""
        connection, heard_at = self._transport.connection(leader), replica.last_heard_at.get(leader)
        before = connection.tcp_state() if connection is not None else None
        if connection is None or before is None or before.min_round_trip_seconds > _LAN_ROUND_TRIP_SECONDS:
            await trio.sleep(_PERIOD_SECONDS)
            return
        await trio.sleep(0 if is_requested else _PERIOD_SECONDS)
        if not (is_requested or self._is_requested or self._calls):
            return
        for pings in range(_PINGS_MAX):
            after = _state_if_quiet(connection, before)
            if after is None or replica.leader != leader or replica.last_heard_at.get(leader) != heard_at:
                return
            if pings >= _PINGS and (after.segments_sent - before.segments_sent) % 2**32 >= _SEGMENTS_MIN:
                _log.warning("the leader's host does not acknowledge packets", leader=leader)
                replica.election.leader_host_lost(trio.current_time())
                self._driver.wake()
                return
            if pings == 1 and not is_requested:
                nursery.start_soon(
                    self._transport.call_all, PROBE_LEADER, ProbeParams(leader), _PINGS * _PERIOD_SECONDS
                )
            connection.ping()
            await trio.sleep(_PERIOD_SECONDS)


def _state_if_quiet(connection: RpcConnection, before: TcpState) -> TcpState | None:
    """Return the connection's state, or None if it has received a segment or has closed."""
    after = connection.tcp_state()
    return after if after is not None and after.segments_received == before.segments_received else None
