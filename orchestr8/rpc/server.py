"""The RPC server, which serves each connection in its own task."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol

import trio

from orchestr8 import limits
from orchestr8.errors import OutcomeUnknown, RemoteProtocolError, Unavailable
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection, open_connection
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import RpcPeer, RpcService

__all__ = ["serve"]

_log = get_logger()


class PeerGate(Protocol):
    """Rejects peers whose certificates passed TLS verification, for example because they were revoked."""

    def refuses(self, peer: RpcPeer) -> bool: ...
    async def wait_changed(self) -> None: ...


async def serve(
    network: Network,
    address: str,
    service: RpcService,
    on_connection: Callable[[RpcConnection], Awaitable[None]] | None = None,
    gate: PeerGate | None = None,
    *,
    task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve forever. ``on_connection`` runs concurrently with each connection, to call back to the peer.

    A peer without a certificate may use only the public methods and small frames, and is disconnected after
    RPC_ANONYMOUS_SECONDS. A peer that ``gate`` rejects is treated the same way, and an established connection is closed
    as soon as ``gate`` rejects its peer. ``task_status`` is started with the bound address.
    """

    async def handle(transport: trio.abc.Stream, peer: RpcPeer) -> None:
        if gate is not None and gate.refuses(peer):
            _log.warning("certificate refused", peer=peer.name, address=peer.address)
            peer = RpcPeer(peer.name, frozenset(), peer.address)
        authenticated = bool(peer.roles)
        frame_bytes = limits.RPC_FRAME_BYTES if authenticated else limits.RPC_FRAME_BYTES_BEFORE_LOGIN
        async with open_connection(transport, peer, service, frame_bytes) as connection:
            async with trio.open_nursery() as nursery:
                if on_connection is not None:
                    nursery.start_soon(_run_on_connection, connection, on_connection)
                with trio.CancelScope() as lifetime:
                    if gate is not None and authenticated:
                        nursery.start_soon(_cancel_when_rejected, gate, peer, lifetime)
                    if not authenticated:
                        lifetime.deadline = trio.current_time() + limits.RPC_ANONYMOUS_SECONDS
                    await connection.wait_closed()
                nursery.cancel_scope.cancel()
        if isinstance(connection.closed_reason, RemoteProtocolError):
            _log.warning(
                "connection closed", peer=peer.name, address=peer.address, reason=str(connection.closed_reason)
            )

    await network.serve(address, handle, task_status=task_status)


async def _cancel_when_rejected(gate: PeerGate, peer: RpcPeer, scope: trio.CancelScope) -> None:
    while not gate.refuses(peer):
        await gate.wait_changed()
    scope.cancel()


async def _run_on_connection(
    connection: RpcConnection, on_connection: Callable[[RpcConnection], Awaitable[None]]
) -> None:
    try:
        await on_connection(connection)
    except* (Unavailable, OutcomeUnknown):
        if connection.closed_reason is None:
            raise  # another connection failed, which ``on_connection`` should have handled
