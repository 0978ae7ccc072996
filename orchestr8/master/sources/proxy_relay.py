"""Restrict git to the addresses that the guard has checked, even behind an HTTP proxy.

git sends the server's name to an HTTP proxy, which could resolve it to an address that the guard never saw. Instead,
git uses this relay on loopback as its proxy. The relay ignores the requested destination and opens a tunnel to the
checked addresses. It uses SOCKS4a, which carries both http and https. The SOCKS user ID is a secret that keeps other
local processes out.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import AsyncIterator, Sequence

import trio

from orchestr8.master.sources.record import SourceFailure
from orchestr8.outbound.connections import open_tunnel
from orchestr8.outbound.proxies import HttpProxy, ProxyError

_CONNECTIONS = 8
_REQUEST_SECONDS = 5.0
_REQUEST_BYTES = 1024
_HEADER_BYTES = 8  # version, command, port and IPv4 address; the user ID and hostname follow, NUL-terminated
_GRANTED = b"\x00\x5a" + bytes(6)


@contextlib.asynccontextmanager
async def relay_to(proxy: HttpProxy, addresses: Sequence[str], port: int) -> AsyncIterator[str]:
    """Yield the value for git's ``http.proxy``. If git fails because of the proxy, raise that ProxyError instead."""
    relay = _Relay(proxy, addresses, port)
    failure: Exception | None = None
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(relay.serve, listener, nursery)
        try:
            # git would prompt for a missing password; SOCKS4a does not send it.
            yield f"socks4a://{relay.secret}:unused@127.0.0.1:{listener.socket.getsockname()[1]}"
        except (SourceFailure, OSError) as error:
            failure = relay.failure or error  # raised below, because the nursery would wrap it in a group
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


class _Relay:
    def __init__(self, proxy: HttpProxy, addresses: Sequence[str], port: int) -> None:
        self.secret = secrets.token_hex(16)
        self.failure: ProxyError | None = None
        self._proxy = proxy
        self._addresses = addresses
        self._port = port
        self._slots = trio.Semaphore(_CONNECTIONS)

    async def serve(self, listener: trio.SocketListener, nursery: trio.Nursery) -> None:
        with contextlib.suppress(OSError):  # out of file descriptors: git gets no response and the sync times out
            while True:
                await self._slots.acquire()
                nursery.start_soon(self._serve_client, await listener.accept())

    async def _serve_client(self, client: trio.SocketStream) -> None:
        try:
            async with client:
                if secrets.compare_digest(await _read_user_id(client), self.secret.encode()):
                    await self._forward(client)
        except (trio.BrokenResourceError, trio.TooSlowError):
            pass
        finally:
            self._slots.release()

    async def _forward(self, client: trio.SocketStream) -> None:
        try:
            server = await open_tunnel(self._proxy, self._addresses, self._port)
        except ProxyError as error:
            self.failure = error
            return
        async with server:
            await client.send_all(_GRANTED)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_copy, client, server, nursery.cancel_scope)
                nursery.start_soon(_copy, server, client, nursery.cancel_scope)


async def _read_user_id(client: trio.SocketStream) -> bytes:
    """Read a SOCKS4a request and return its user id, or b"" if the request is incomplete."""
    request = b""
    with trio.fail_after(_REQUEST_SECONDS):
        # An address that starts with 0.0.0 means that a hostname follows.
        while request[_HEADER_BYTES:].count(0) < (2 if request[4:7] == bytes(3) else 1):
            data = await client.receive_some(_REQUEST_BYTES)
            request += data
            if not data or len(request) > _REQUEST_BYTES:
                return b""
    return request[_HEADER_BYTES:].partition(b"\0")[0]


async def _copy(source: trio.SocketStream, target: trio.SocketStream, connection: trio.CancelScope) -> None:
    with contextlib.suppress(trio.BrokenResourceError):
        async for data in source:
            await target.send_all(data)
    connection.cancel()
