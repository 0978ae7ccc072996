"""Keeps a worker with its own masters when it meets a recovered or restored copy of its cluster.

Both have the same CA, so the worker would otherwise take its pods from whichever it happened to dial. It remembers the
history of the masters that it follows, and masters with another history refuse to register it. It changes over only if
the others have a quorum and its own masters have none.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

import msgspec
import trio

from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import connect
from orchestr8.rpc.methods.nodes import NODE_HISTORY, RaftHistory
from orchestr8.rpc.network import Network
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.masters.link import HISTORY_FILE

_ASK_SECONDS = 5.0  # covers an election
_PATIENCE_SECONDS = 300.0  # covers the reboot of a master


class _Record(msgspec.Struct, frozen=True):
    history: RaftHistory | None = None
    outlasted_epoch: int = 0  # the latest epoch that is known to have run at the same time as ``history``


class FollowedHistory:
    """``current`` is None until a master has sent this worker its assignments."""

    def __init__(self, host: Host, network: Network) -> None:
        self.current: RaftHistory | None = None
        self._host = host
        self._network = network
        self._record = _Record()
        self._changed = Wakeup()
        self._lost_since: float | None = None

    async def load(self) -> None:
        with contextlib.suppress(msgspec.DecodeError):
            self._record = msgspec.json.decode(await self._host.load(HISTORY_FILE) or b"", type=_Record)
        self.current = self._record.history

    async def keep_saved(self) -> None:
        while True:
            await self._changed.wait()
            try:
                await self._host.save(HISTORY_FILE, msgspec.json.encode(self._record))
            except VolumeFailed as error:
                get_logger().error("failed to save the masters' history", why=error.message)

    def follow(self, history: RaftHistory | None) -> None:
        """Record that a master with a quorum has sent assignments. A 0.3.0 master states no history."""
        self._lost_since = None
        if history is not None and history != self._record.history:
            self.current, self._record = history, _Record(history)
            self._changed.set()

    def note_outlasted(self, epoch: int) -> None:
        if epoch > self._record.outlasted_epoch:
            self._record = _Record(self._record.history, epoch)
            self._changed.set()

    async def reconsider(self, address: str, others: Iterable[str]) -> bool:
        """Return whether to change over to the master at ``address``, which has refused to register this worker.

        A worker that has just lost its masters follows their successor at once. If both clusters are known to have run
        at the same time, or the other one is not later, its own masters may only be restarting.
        """
        histories = await self._ask((address, *others))
        offered, own, now = histories.get(address), self.current, trio.current_time()
        if offered is None or own is None or offered == own:
            return False
        if own in histories.values():
            self._lost_since = None
            self.note_outlasted(offered.epoch)
            return False
        self._lost_since = now if self._lost_since is None else self._lost_since
        is_successor = offered.epoch > max(own.epoch, self._record.outlasted_epoch)
        if is_successor or now - self._lost_since >= _PATIENCE_SECONDS:
            get_logger().warning("following the masters of another epoch", master=address, epoch=offered.epoch)
            self.current, self._lost_since = offered, None
        return self.current == offered

    async def _ask(self, addresses: Iterable[str]) -> dict[str, RaftHistory]:
        """Return the history of each master that has a quorum, or enough of them to show that ours has one."""
        histories: dict[str, RaftHistory] = {}

        async def ask(address: str) -> None:
            with contextlib.suppress(Orchestr8Error):
                async with connect(self._network, address) as connection:
                    histories[address] = await NODE_HISTORY.call(connection, None)
            if self.current in histories.values() and len(set(histories.values())) > 1:
                nursery.cancel_scope.cancel()

        with trio.move_on_after(_ASK_SECONDS):
            async with trio.open_nursery() as nursery:
                for address in addresses:
                    nursery.start_soon(ask, address)
        return histories
