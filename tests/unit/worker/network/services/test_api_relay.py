"""Tests that pods reach IPv6-only masters through a relay on their node."""

from __future__ import annotations

import trio

from orchestr8.worker.network.base import ApiRelayConfig, ExternalTraffic
from orchestr8.worker.network.services.api_relay import ApiRelay


async def _answer(stream: trio.SocketStream) -> None:
    """Read the whole request and echo it."""
    request = b"".join([piece async for piece in stream])
    await stream.send_all(b"heard " + request)


async def _ask(host: str, port: int, request: bytes) -> bytes:
    while True:
        try:
            stream = await trio.open_tcp_stream(host, port)
        except OSError:  # the relay is not listening yet
            await trio.lowlevel.checkpoint()
            continue
        async with stream:
            await stream.send_all(request)
            await stream.send_eof()
            return b"".join([piece async for piece in stream])


async def test_relay_forwards_both_ways_to_a_reachable_master() -> None:
    outside = ExternalTraffic()
    with trio.fail_after(20):
        async with trio.open_nursery() as nursery:
            (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
            port = listener.socket.getsockname()[1]
            nursery.start_soon(trio.serve_listeners, _answer, [listener])
            nursery.start_soon(ApiRelay().run, outside)
            masters = (("127.0.0.3", port), ("127.0.0.1", port))
            outside.update((), (), ApiRelayConfig(address="127.0.0.2", port=port, masters=masters))
            assert await _ask("127.0.0.2", port, b"x" * 100_000) == b"heard " + b"x" * 100_000
            outside.update((), (), ApiRelayConfig(address="127.0.0.4", port=port, masters=masters[1:]))
            assert await _ask("127.0.0.4", port, b"again") == b"heard again"
            nursery.cancel_scope.cancel()
