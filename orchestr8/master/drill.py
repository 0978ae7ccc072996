"""Cuts the master of a drill off from other hosts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

import trio

from orchestr8.master.context import MasterContext
from orchestr8.outbound.drill import is_own_address, load_drill, refuse_outbound_connections
from orchestr8.rpc.network import Network, StreamHandler, split_address
from orchestr8.rpc.service import RpcPeer


def closed_if_drill(context: MasterContext) -> MasterContext:
    """Git and the DNS providers are called by child processes, which the guard of this process does not see."""
    if (drill := load_drill()) is None:
        return context
    refuse_outbound_connections(drill.own_networks)
    network = _OwnHostOnly(context.network, drill.own_networks)
    return replace(context, network=network, web=None, read_commit=None, deliver=None, ping=None, rebooter=None)


@dataclass(frozen=True, slots=True)
class _OwnHostOnly:
    """Production has certificates of the same CA, so only the address identifies the drill's worker."""

    network: Network
    own_networks: Sequence[str]

    async def dial(self, address: str) -> tuple[trio.abc.Stream, RpcPeer]:
        return await self.network.dial(address)

    async def serve(
        self, address: str, handler: StreamHandler, *, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
    ) -> None:
        async def handle(stream: trio.abc.Stream, peer: RpcPeer) -> None:
            if is_own_address(split_address(peer.address)[0], self.own_networks):
                await handler(stream, peer)
            else:
                await trio.aclose_forcefully(stream)

        await self.network.serve(address, handle, task_status=task_status)
