"""Relays pod connections to the API when the masters have only IPv6 addresses, which pods cannot reach.

The relay copies bytes without inspecting them, so TLS is end to end. Masters that do not respond are skipped.
"""

from __future__ import annotations

from collections.abc import Sequence

import trio

from orchestr8.error_boundary import ErrorBoundary
from orchestr8.logs import get_logger
from orchestr8.worker.network.base import ApiRelayConfig, ExternalTraffic

_CONNECTIONS = 1024  # concurrent connections; further ones wait
_CONNECT_SECONDS = 2.0
_RETRY_SECONDS = 1.0  # delay before retrying to open the port
_CHUNK_BYTES = 1 << 16


class ApiRelay:
    """Accepts connections from this node's pods and forwards them to a master."""

    def __init__(self) -> None:
        self._connections = trio.CapacityLimiter(_CONNECTIONS)
        self._masters: Sequence[tuple[str, int]] = ()

    async def run(self, external_traffic: ExternalTraffic) -> None:
        """Relay until cancelled, applying changes to ``external_traffic``."""
        while True:
            changed, relay = external_traffic.api_relay_changed, external_traffic.api_relay
            if relay is None:
                await changed.wait()
                continue
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._serve, relay)
                while external_traffic.api_relay is not None and (
                    external_traffic.api_relay.address,
                    external_traffic.api_relay.port,
                ) == (
                    relay.address,
                    relay.port,
                ):
                    changed, self._masters = external_traffic.api_relay_changed, external_traffic.api_relay.masters
                    await changed.wait()
                nursery.cancel_scope.cancel()

    async def _serve(self, relay: ApiRelayConfig) -> None:
        while True:
            try:
                await trio.serve_tcp(self._handle_connection, relay.port, host=relay.address)
            except OSError as error:
                get_logger().warning(
                    "cannot open the API relay port; pods cannot reach the API",
                    address=relay.address,
                    port=relay.port,
                    why=str(error),
                )
                await trio.sleep(_RETRY_SECONDS)

    async def _handle_connection(self, pod: trio.SocketStream) -> None:
        with ErrorBoundary("a relayed API connection"):
            async with pod, self._connections:
                master = await self._connect()
                if master is None:
                    return
                async with master, trio.open_nursery() as nursery:
                    nursery.start_soon(_pump, pod, master)
                    nursery.start_soon(_pump, master, pod)

    async def _connect(self) -> trio.SocketStream | None:
        """Connect to the first master that responds, moving unresponsive ones to the end of the list."""
        for host, port in tuple(self._masters):
            try:
                with trio.fail_after(_CONNECT_SECONDS):
                    return await trio.open_tcp_stream(host, port)
            except (OSError, trio.TooSlowError):
                self._masters = (*(each for each in self._masters if each != (host, port)), (host, port))
        return None


async def _pump(source: trio.SocketStream, target: trio.SocketStream) -> None:
    """Copy bytes until EOF, then half-close the target. The other direction stays open."""
    try:
        while chunk := await source.receive_some(_CHUNK_BYTES):
            await target.send_all(chunk)
        await target.send_eof()
    except (trio.BrokenResourceError, trio.ClosedResourceError):
        await trio.aclose_forcefully(source)
        await trio.aclose_forcefully(target)
