"""A SOCKS5 proxy on loopback that restricts a child process to the addresses that the guard has checked.

Kustomize and Helm use it for every download. git uses it behind an HTTP proxy, which could otherwise resolve the
server's name to an address that the guard never saw. The SOCKS password keeps other local processes out.

Source: RFC 1928 and RFC 1929.
"""

from __future__ import annotations

import contextlib
import ipaddress
import secrets
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

import trio

from orchestr8.master.policy.address_guard import AddressGuard, AddressRefused, resolve
from orchestr8.master.sources.record import ADD_AGAIN, SourceFailure
from orchestr8.outbound.connections import open_tunnel, proxy_for
from orchestr8.outbound.proxies import HttpProxy, ProxyError

_CONNECTIONS = 32
_REQUEST_SECONDS, _CONNECT_SECONDS = 5.0, 10.0
_USER = b"source"
_VERSION, _PASSWORD_METHOD, _CONNECT = 5, 2, 1
_DOMAIN_NAME, _ADDRESS_BYTES = 3, {1: 4, 4: 16}
_GRANTED, _REFUSED = b"\x05\x00\x00\x01" + bytes(6), b"\x05\x02\x00\x01" + bytes(6)

Connect = Callable[[str, int], Awaitable[trio.SocketStream]]  # raises ProxyError and SourceFailure


async def checked_addresses(host: str, port: int, guard: AddressGuard | None) -> list[str]:
    """Return the IP addresses of a host if the guard allows all of them. Raises SourceFailure."""
    try:
        return [sockaddr[0] for _, sockaddr in await resolve(host, port, guard)]
    except AddressRefused as refusal:
        cause = f"{host} points to {refusal}, which only an administrator's source may use"
        raise SourceFailure(cause, ADD_AGAIN) from refusal
    except (OSError, ValueError) as error:
        raise SourceFailure(f"cannot resolve {host}", f"getent hosts {shlex.quote(host)}  # on the leader") from error


async def connect_checked(host: str, port: int, guard: AddressGuard | None) -> trio.SocketStream:
    """Connect to any server that the guard allows, through the master's HTTP proxy if it has one."""
    proxy = proxy_for("http" if port == 80 else "https", host, port)  # SOCKS does not name the scheme
    if proxy is not None:
        return await open_tunnel(proxy, [host] if guard is None else await checked_addresses(host, port, guard), port)
    for address in await checked_addresses(host, port, guard):
        with contextlib.suppress(OSError), trio.move_on_after(_CONNECT_SECONDS):
            return await trio.open_tcp_stream(address, port)
    raise SourceFailure(f"cannot connect to {host} on port {port}", "check that the leader can reach the server")


def relay_to(proxy: HttpProxy, addresses: Sequence[str], port: int) -> contextlib.AbstractAsyncContextManager[str]:
    """Return a relay that ignores the requested destination, and opens a tunnel to ``addresses``."""
    return relay(lambda _host, _port: open_tunnel(proxy, addresses, port))


@contextlib.asynccontextmanager
async def relay(connect: Connect) -> AsyncIterator[str]:
    """Yield the proxy's URL. If the body fails after ``connect`` has failed, raise the error of ``connect`` instead."""
    server = _Relay(connect)
    failure: Exception | None = None
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(server.serve, listener, nursery)
        try:
            yield f"socks5h://{_USER.decode()}:{server.password}@127.0.0.1:{listener.socket.getsockname()[1]}"
        except (SourceFailure, OSError) as error:
            failure = server.failure or error  # raised below, because the nursery would wrap it in a group
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


class _Relay:
    def __init__(self, connect: Connect) -> None:
        self.password = secrets.token_hex(16)
        self.failure: ProxyError | SourceFailure | None = None
        self._connect = connect
        self._slots = trio.Semaphore(_CONNECTIONS)

    async def serve(self, listener: trio.SocketListener, nursery: trio.Nursery) -> None:
        with contextlib.suppress(OSError):  # out of file descriptors: the child gets no response and the sync times out
            while True:
                await self._slots.acquire()
                nursery.start_soon(self._serve_client, await listener.accept())

    async def _serve_client(self, client: trio.SocketStream) -> None:
        try:
            async with client:
                with trio.fail_after(_REQUEST_SECONDS):
                    destination = await self._read_destination(client)
                if destination is not None:
                    await self._forward(client, *destination)
        except (trio.BrokenResourceError, trio.TooSlowError):
            pass
        finally:
            self._slots.release()

    async def _read_destination(self, client: trio.SocketStream) -> tuple[str, int] | None:
        """Authenticate the client and return the host and port that it asks for, or None to disconnect it."""
        if await _read(client, 1) != bytes([_VERSION]) or _PASSWORD_METHOD not in await _read_counted(client):
            await client.receive_some()  # closing with unread data would reset the connection
            return None
        await client.send_all(bytes([_VERSION, _PASSWORD_METHOD]))
        await _read(client, 1)
        user, password = await _read_counted(client), await _read_counted(client)
        if user != _USER or not secrets.compare_digest(password, self.password.encode()):
            return None
        await client.send_all(b"\x01\x00")
        _, command, _, address_type = await _read(client, 4)
        if command != _CONNECT or address_type not in (_DOMAIN_NAME, *_ADDRESS_BYTES):
            return None
        if address_type == _DOMAIN_NAME:
            host = (await _read_counted(client)).decode(errors="replace")
        else:
            host = str(ipaddress.ip_address(await _read(client, _ADDRESS_BYTES[address_type])))
        return host, int.from_bytes(await _read(client, 2))

    async def _forward(self, client: trio.SocketStream, host: str, port: int) -> None:
        try:
            server = await self._connect(host, port)
        except (ProxyError, SourceFailure) as error:
            self.failure = error
            await client.send_all(_REFUSED)
            return
        async with server:
            await client.send_all(_GRANTED)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_copy, client, server, nursery.cancel_scope)
                nursery.start_soon(_copy, server, client, nursery.cancel_scope)


async def _read(client: trio.SocketStream, count: int) -> bytes:
    data = b""
    while len(data) < count:
        if not (chunk := await client.receive_some(count - len(data))):
            raise trio.BrokenResourceError
        data += chunk
    return data


async def _read_counted(client: trio.SocketStream) -> bytes:
    """Read a field that starts with its length."""
    return await _read(client, (await _read(client, 1))[0])


async def _copy(source: trio.SocketStream, target: trio.SocketStream, connection: trio.CancelScope) -> None:
    with contextlib.suppress(trio.BrokenResourceError):
        async for data in source:
            await target.send_all(data)
    connection.cancel()
