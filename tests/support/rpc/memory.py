"""A pair of RPC connections over an in-memory stream."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio
import trio.testing

from orchestr8.rpc.connection import RpcConnection, open_connection
from orchestr8.rpc.service import MASTERS, NODES, RpcPeer, RpcService

MASTER = RpcPeer("m1", frozenset({MASTERS}), "10.0.0.1:7443")
NODE = RpcPeer("w1", frozenset({NODES}), "10.0.0.9:40000")
STRANGER = RpcPeer("", frozenset(), "10.0.0.66:40000")


@asynccontextmanager
async def pair(
    offered: RpcService, offered_back: RpcService | None = None, asker: RpcPeer = NODE
) -> AsyncIterator[tuple[RpcConnection, RpcConnection]]:
    """Yield the caller's connection and that of the serving side."""
    client_end, server_end = trio.testing.memory_stream_pair()
    async with open_connection(client_end, MASTER, offered_back or RpcService()) as asking:
        async with open_connection(server_end, asker, offered) as serving:
            yield asking, serving
