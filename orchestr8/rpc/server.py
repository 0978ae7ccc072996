"""Serve an RPC service to every peer that connects, each connection in its own task."""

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
    """Refuse peers whose certificates TLS takes for good."""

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
    """Serve for ever. ``on_connection`` runs beside each connection, for calls back, and is cancelled with it.

    A peer without a certificate may use the public methods, send small frames, and stay for RPC_ANONYMOUS_SECONDS.
    So may one that ``gate`` refuses; when it begins to, the connection ends.
    ``task_status`` is started with the address that was bound.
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
                    nursery.start_soon(_beside, connection, on_connection)
                with trio.CancelScope() as patience:
                    if gate is not None and authenticated:
                        nursery.start_soon(_end_when_refused, gate, peer, patience)
                    if not authenticated:
                        patience.deadline = trio.current_time() + limits.RPC_ANONYMOUS_SECONDS
                    await connection.wait_closed()
                nursery.cancel_scope.cancel()
        if isinstance(connection.closed_reason, RemoteProtocolError):
            _log.warning(
                "connection closed", peer=peer.name, address=peer.address, reason=str(connection.closed_reason)
            )

    await network.serve(address, handle, task_status=task_status)


async def _end_when_refused(gate: PeerGate, peer: RpcPeer, scope: trio.CancelScope) -> None:
    while not gate.refuses(peer):
        await gate.wait_changed()
    scope.cancel()


async def _beside(connection: RpcConnection, on_connection: Callable[[RpcConnection], Awaitable[None]]) -> None:
    try:
        await on_connection(connection)
    except* (Unavailable, OutcomeUnknown):
        if connection.closed_reason is None:
            raise  # another connection failed, which ``on_connection`` should have handled
