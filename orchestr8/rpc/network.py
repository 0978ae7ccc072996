"""Byte streams between our processes. TlsNetwork is the real network; the simulation has an in-memory one.

Only TLS 1.3 is supported, and all certificates come from the cluster's CA. A server requests a client certificate but
also accepts a peer without one, so that a new host can join. The handshake fails, before any RPC data is parsed, for a
certificate from another CA, an expired certificate, or a node's certificate that is used to impersonate a master. The
certificate identifies the peer: its CN is the name and each O is a role.
"""

from __future__ import annotations

import dataclasses
import errno
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any, Protocol

import trio

from orchestr8 import limits
from orchestr8.errors import ConfigError, Unauthenticated, Unavailable
from orchestr8.logs import get_logger
from orchestr8.rpc import tls_errors
from orchestr8.rpc.service import MASTERS, NODES, RpcPeer
from orchestr8.rpc.tls import TlsStream
from orchestr8.util.digits import is_whole_number
from orchestr8.util.names import host_port

_log = get_logger()

# The server sends this byte first. In TLS 1.3 the client completes its handshake before the server has verified the
# client's certificate. Without this byte, a rejection would look like a connection that was lost during a call.
_WELCOME = b"8"
# A listener accepts one connection in each round of the event loop. On a busy master that is so slow that reconnecting
# nodes would give up while they are still in the kernel's queue.
_ACCEPTS_AT_ONCE = 8

StreamHandler = Callable[[trio.abc.Stream, RpcPeer], Awaitable[None]]


class Network(Protocol):
    async def dial(self, address: str) -> tuple[trio.abc.Stream, RpcPeer]:
        """Open a byte stream to ``host:port``.

        Raises Unavailable, or Unauthenticated if the peer's identity cannot be verified.
        """
        ...

    async def serve(
        self, address: str, handler: StreamHandler, *, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Run ``handler`` for each incoming stream, forever.

        ``task_status`` is started with the bound address.
        """
        ...


class TlsNetwork:
    """Opens and accepts TLS connections over TCP. Call ``use`` to switch new connections to a renewed certificate."""

    def __init__(self, *, client: ssl.SSLContext, server: ssl.SSLContext | None = None) -> None:
        self._client = client
        self._server = server
        self._connections = 0
        self._unauthenticated = UnauthenticatedConnections()

    def use(self, *, client: ssl.SSLContext, server: ssl.SSLContext | None = None) -> None:
        self._client = client
        self._server = server or self._server

    async def dial(self, address: str) -> tuple[trio.abc.Stream, RpcPeer]:
        host, port = split_address(address)
        with trio.move_on_after(limits.RPC_HANDSHAKE_SECONDS):
            tcp = await _connect(host, port)
            stream = TlsStream(tcp, self._client, server_hostname=host)
            try:
                await stream.do_handshake()
                if not stream.protocol:
                    raise Unavailable(
                        f"{address} is not the RPC port of a master: the RPC port is 7443, and 6443 is the API port"
                    )
                welcome = await stream.receive_some(len(_WELCOME))
            except trio.BrokenResourceError as error:
                await trio.aclose_forcefully(stream)
                cause = error.__cause__
                if tls_errors.is_outside_validity(cause):
                    certificate = await self._fetch_certificate_ignoring_validity(host, port)
                    raise Unauthenticated(tls_errors.clock_difference(self._client, address, certificate)) from error
                if isinstance(cause, ssl.SSLCertVerificationError):
                    raise Unauthenticated(
                        f"{address} is not a master of this cluster: {cause.verify_message}"
                    ) from error
                raise tls_errors.handshake_error(address, cause or error) from error
            except (trio.Cancelled, Unavailable):
                await trio.aclose_forcefully(stream)
                raise
            if welcome == _WELCOME:
                return stream, dataclasses.replace(peer_of(stream, address), local_ip=tcp.socket.getsockname()[0])
            await trio.aclose_forcefully(stream)
            raise Unavailable(
                f"{address} refused this connection: see its log for the reason (wrong certificate, or too many "
                "connections)"
            )
        raise Unavailable(f"no response from {address} within {limits.RPC_HANDSHAKE_SECONDS} s")

    async def _fetch_certificate_ignoring_validity(self, host: str, port: int) -> dict[str, Any] | None:
        """Return the peer's certificate even if it is expired or not yet valid.

        The connection is closed right after the handshake, so no data is sent to that peer.
        """
        try:
            tcp = await _connect(host, port)
            with tls_errors.ignoring_validity(self._client):
                stream = TlsStream(tcp, self._client, server_hostname=host)
            try:
                await stream.do_handshake()
                return stream.getpeercert()
            finally:
                await trio.aclose_forcefully(stream)
        except (Unavailable, trio.BrokenResourceError):
            return None

    async def serve(
        self, address: str, handler: StreamHandler, *, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
    ) -> None:
        if self._server is None:
            raise ConfigError("this network has no server certificate: it can only dial")
        host, port = split_address(address)
        listeners = await listen(host, port)
        bound = listeners[0].socket.getsockname()
        task_status.started(host_port(bound[0], bound[1]))

        async def accepted(tcp: trio.SocketStream) -> None:
            await self._accept(tcp, handler)

        copies = [trio.SocketListener(each.socket.dup()) for each in listeners for _ in range(_ACCEPTS_AT_ONCE - 1)]
        await trio.serve_listeners(accepted, [*listeners, *copies])

    async def _accept(self, tcp: trio.SocketStream, handler: StreamHandler) -> None:
        if self._connections >= limits.RPC_CONNECTIONS:
            await trio.aclose_forcefully(tcp)
            return
        try:
            host, port, *_ = tcp.socket.getpeername()
        except OSError:
            _log.info("peer disconnected before the handshake")
            await trio.aclose_forcefully(tcp)
            return
        address = host_port(host, port)
        self._connections += 1
        _drop_when_stalled(tcp)
        try:
            with self._unauthenticated.accept(host, limits.RPC_UNAUTHENTICATED_CONNECTIONS) as set_authenticated:
                opened = await self._handshake(tcp, address)
                if opened is not None:
                    if opened[1].roles:
                        set_authenticated()
                    await handler(*opened)
        finally:
            self._connections -= 1
            await trio.aclose_forcefully(tcp)

    async def _handshake(self, tcp: trio.SocketStream, address: str) -> tuple[trio.abc.Stream, RpcPeer] | None:
        assert self._server is not None
        try:
            stream = TlsStream(tcp, self._server, server_side=True)
            with trio.move_on_after(limits.RPC_HANDSHAKE_SECONDS):
                await stream.do_handshake()
                await stream.send_all(_WELCOME)
                return stream, peer_of(stream, address)
            _log.warning("handshake timed out", address=address)
        except trio.BrokenResourceError as error:
            _log.warning("handshake refused", address=address, reason=tls_errors.accept_failure(error.__cause__))
        return None


async def _connect(host: str, port: int) -> trio.SocketStream:
    try:
        with trio.fail_after(limits.RPC_CONNECT_SECONDS):
            tcp = await trio.open_tcp_stream(host, port)
    except OSError as error:
        raise Unavailable(f"cannot reach {host_port(host, port)}: {tls_errors.connect_failure(error)}") from error
    except trio.TooSlowError as error:
        raise Unavailable(
            f"cannot reach {host_port(host, port)}: no response in {limits.RPC_CONNECT_SECONDS} s"
        ) from error
    _drop_when_stalled(tcp)
    return tcp


def _drop_when_stalled(tcp: trio.SocketStream) -> None:
    """Make the kernel close the connection if sent data is not acknowledged in time.

    Otherwise TCP retransmits with exponential backoff during a partition, and the connection can stay stalled for
    minutes after the network has recovered.
    """
    tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limits.RPC_UNACKNOWLEDGED_SECONDS * 1000)


def peer_of(stream: TlsStream, address: str) -> RpcPeer:
    """Return the peer that the verified certificate identifies.

    Only the organisations (O=) of masters and nodes count as roles. The groups of users do not.
    """
    certificate = stream.peer_certificate()
    if certificate is None:
        return RpcPeer("", frozenset(), address)
    return RpcPeer(
        certificate.common_name, frozenset(certificate.organizations) & {MASTERS, NODES}, address, certificate
    )


def split_address(address: str) -> tuple[str, int]:
    """Split ``host:port`` or ``[v6]:port`` into host and port. Raises ConfigError if it is neither."""
    host, _, port = address.rpartition(":")
    if not host or not is_whole_number(port) or int(port) > 65535:
        raise ConfigError(f"{address!r} is not a valid address: write host:port, for example 10.0.0.11:7443")
    return host.strip("[]"), int(port)


# -- accepting connections ------------------------------------------------------------------------------

_PORT_SETTINGS = "master.api_port, master.rpc_port"


async def listen(host: str, port: int, *, backlog: int | None = None) -> list[trio.SocketListener]:
    """Listen on ``host`` and ``port``. As in Kubernetes' API server, 0.0.0.0 means all IPv4 and IPv6 addresses.

    Raises ConfigError, which names the port and explains how to find the program that is using it.
    """
    try:
        return await trio.open_tcp_listeners(port, host=None if host == "0.0.0.0" else host, backlog=backlog)
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise ConfigError(
                f"another program is listening on port {port}: `ss -ltnp 'sport = :{port}'` shows which one; stop "
                f"it, or choose another port ({_PORT_SETTINGS})"
            ) from error
        if error.errno == errno.EACCES:
            raise ConfigError(
                f"only root may listen on port {port}: choose one above 1023 ({_PORT_SETTINGS})"
            ) from error
        raise ConfigError(
            f"cannot listen on {host_port(host, port)}: {error.strerror}; check the setting master.listen"
        ) from error


class UnauthenticatedConnections:
    """Limits the connections that have not presented a certificate, since any client can open any number of them.

    New connections are never refused, because a flood of idle connections would then lock out legitimate peers.
    Instead, when there are too many, the oldest connection from the address with the most connections is cancelled. A
    legitimate peer authenticates before its connection becomes the oldest.
    """

    def __init__(self) -> None:
        self._count = 0
        self._addresses: dict[str, dict[trio.CancelScope, None]] = {}  # connections by address, oldest first

    @contextmanager
    def accept(self, address: str, most: int) -> Iterator[Callable[[], None]]:
        """Count one connection for the duration of the block, against a limit of ``most``.

        Call the yielded function when the peer has authenticated. The connection then no longer counts and is not
        cancelled.
        """
        scope = trio.CancelScope()

        def stop_counting() -> None:
            if scope in self._addresses.get(address, ()):
                self._remove(address, scope)

        self._addresses.setdefault(address, {})[scope] = None
        self._count += 1
        if self._count > most:
            busiest = max(self._addresses, key=lambda each: len(self._addresses[each]))
            oldest = next(iter(self._addresses[busiest]))
            self._remove(busiest, oldest)
            oldest.cancel()
        with scope:
            try:
                yield stop_counting
            finally:
                stop_counting()

    def _remove(self, address: str, scope: trio.CancelScope) -> None:
        del self._addresses[address][scope]
        if not self._addresses[address]:
            del self._addresses[address]
        self._count -= 1
