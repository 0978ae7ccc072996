"""Finds the connected master with the longest log while there is no leader.

`orchestr8 master recover` keeps only the log of the master that it runs on, so the recovery advice must name the
survivor that loses the fewest writes. Pre-votes carry the same information, but learners neither send nor receive them.
"""

from __future__ import annotations

import msgspec
import trio

from orchestr8 import limits
from orchestr8.raft.core.durability import LogEnd
from orchestr8.raft.driver import Driver
from orchestr8.raft.transport import PeerTransport
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer

_POLL_SECONDS = 1.0


class _LogPosition(msgspec.Struct, frozen=True):
    cluster: str  # logs of different histories cannot be compared
    end: LogEnd


LOG_END = RpcCall[None, _LogPosition]("raft.log_end", MASTERS)


class LongerLogFinder:
    """Polls the other masters for their last log position while this master has no leader."""

    def __init__(self, driver: Driver, transport: PeerTransport) -> None:
        self._driver = driver
        self._transport = transport
        self._positions: dict[str, _LogPosition] = {}

    def find(self) -> str:
        """Return the connected master with the longest log, or "" if no log is longer than the local log."""
        own = self._own_position()
        longer = {
            name: position.end
            for name, position in sorted(self._positions.items())
            if name in self._driver.replica.connected and position.cluster == own.cluster and position.end > own.end
        }
        return max(longer, key=longer.__getitem__, default="")

    async def run(self) -> None:
        while True:
            while self._driver.replica.leader is not None:
                self._positions.clear()
                await self._driver.changed.wait()
            await trio.sleep(_POLL_SECONDS)  # a normal election is over before the first poll
            if self._driver.replica.leader is None:
                await self._transport.call_all(LOG_END, None, limits.ELECTION_SECONDS_MIN, self._positions.__setitem__)

    def _own_position(self) -> _LogPosition:
        replica = self._driver.replica
        return _LogPosition(replica.members.cluster, (replica.core.last_term(), replica.core.last_index()))

    async def serve(self, peer: RpcPeer, _params: None) -> _LogPosition:
        self._transport.check_is_member(peer)
        return self._own_position()
