"""Decides whether this master yields to a cluster that was recovered or restored without it.

A later epoch does not show that this cluster is lost, because anyone with a backup can restore a copy of it. A master
therefore yields only if both of these hold:

1. The other cluster answers at the address of one of this cluster's own members. A copy on a spare host is ignored.
2. Neither this master nor any peer that it reaches has had a quorum recently.

Masters that keep their quorum record that on disk, so that they do not yield at their next restart.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Mapping

import structlog
import trio

from orchestr8 import limits
from orchestr8.errors import Orchestr8Error
from orchestr8.raft.core.replica_status import ReplicaStatus
from orchestr8.raft.files.disk import Disk
from orchestr8.raft.membership.replaced import (
    Replacement,
    load_outlasted_epoch,
    load_replacement,
    save_outlasted_epoch,
    save_replacement,
)
from orchestr8.rpc.connection import connect
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.methods.nodes import RaftHistory
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import MASTERS, RpcPeer

IS_ALIVE = RpcCall[RaftHistory, bool]("raft.is_alive", MASTERS)  # a 0.3.0 master lacks this method
_RECENT_SECONDS = 30.0  # covers several elections, and the restart of a master
_ASK_SECONDS = 2.0

_log = structlog.get_logger("orchestr8.raft")


class Succession:
    """``replacement`` is set once this master has yielded. It never yields to ``outlasted_epoch`` or earlier."""

    def __init__(self, replica: ReplicaStatus, disk: Disk, network: Network) -> None:
        self.replacement: Replacement | None = None
        self._replica = replica
        self._disk = disk
        self._network = network
        self.outlasted_epoch = 0
        self._met_at = math.inf
        self._is_asking = False
        self._one_at_a_time = trio.Lock()

    async def load(self) -> None:
        self.replacement = await load_replacement(self._disk, self._replica.members.epoch)
        self.outlasted_epoch = await load_outlasted_epoch(self._disk)

    @property
    def may_take_part(self) -> bool:
        """Replaced masters that restart together must not elect a leader, whose writes would be lost on rejoining."""
        return self.replacement is None and not self._is_asking

    async def yields_to(self, peer: str, epoch: int, others: Mapping[str, str]) -> bool:
        """Return whether this master yields to ``peer``, which has just rejected it from the later ``epoch``.

        ``others`` has the addresses of the other members. The caller asks again after every rejection.
        """
        async with self._one_at_a_time:
            return await self._decide(peer, epoch, others)

    async def _decide(self, peer: str, epoch: int, others: Mapping[str, str]) -> bool:
        if self.replacement is None:
            if await self._is_cluster_alive(epoch, others):
                return False
            self.replacement = Replacement(peer, epoch)
            _log.error("this master is no longer serving clients", reason=self.replacement.message(self._replica.me))
        with contextlib.suppress(OSError):  # the disk may be full
            if await load_replacement(self._disk, self._replica.members.epoch) is None:
                await save_replacement(self._disk, self.replacement)
        return True

    async def serve(self, _peer: RpcPeer, history: RaftHistory) -> bool:
        """Return whether this master knows that the cluster with this history is alive."""
        is_alive = self._had_quorum_recently or self.outlasted_epoch > history.epoch
        return history == self._replica.members.history and self.replacement is None and is_alive

    @property
    def _had_quorum_recently(self) -> bool:
        return trio.current_time() - self._replica.election.last_contact <= _RECENT_SECONDS

    async def _is_cluster_alive(self, epoch: int, others: Mapping[str, str]) -> bool:
        if epoch <= self.outlasted_epoch:
            return True
        self._met_at = min(self._met_at, trio.current_time())
        # A leader that has lost its majority still sends heartbeats for a moment.
        if self._replica.election.last_contact > self._met_at + limits.LEADER_FALLBACK_SECONDS:
            with contextlib.suppress(OSError):
                await save_outlasted_epoch(self._disk, epoch)
                self.outlasted_epoch = epoch
            return True
        return self._had_quorum_recently or await self._ask_peers(others) or self._had_quorum_recently

    async def _ask_peers(self, others: Mapping[str, str]) -> bool:
        """Ask on behalf of a master that has just started, or that only some of its peers can reach."""
        answers: list[bool] = []

        async def ask(address: str) -> None:
            with contextlib.suppress(Orchestr8Error):
                async with connect(self._network, address) as connection:
                    answers.append(await IS_ALIVE.call(connection, self._replica.members.history))

        self._is_asking = True
        try:
            with trio.move_on_after(_ASK_SECONDS):
                async with trio.open_nursery() as nursery:
                    for address in others.values():
                        nursery.start_soon(ask, address)
        finally:
            self._is_asking = False
        return any(answers)
