"""Listen for HTTPS connections to the API, and limit the resources that they use.

There are limits on the time for the TLS handshake and the headers, the size of the headers and the body, the total
memory for bodies, the number of connections (especially unauthenticated ones, see rpc/network.py), and how long a
client may stop reading. When ``stopping`` is set, idle connections and streams are closed and in-flight requests are
completed. ALPN prefers HTTP/2. Clients open a separate HTTP/1.1 connection for WebSockets and SPDY.
"""

from __future__ import annotations

import functools
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import trio

from orchestr8 import limits
from orchestr8.errors import TooManyRequests
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import BeforeBodyCheck, ClientCertificate, ClientGone, Handler, Request
from orchestr8.master.apiserver.transport.connection import HttpConnection
from orchestr8.rpc.network import UnauthenticatedConnections, listen
from orchestr8.rpc.tls import TlsStream

if TYPE_CHECKING:
    from orchestr8.master.apiserver.transport.http2.connection import Http2Connection

_ACCEPT_BACKLOG = 1_024
AccountOf = Callable[[Request], str]
_CONCURRENT_HANDSHAKES = 2  # handshakes run in threads, where OpenSSL releases the GIL
# Sent, without reading the request, to a client that uses plain HTTP.
_HTTPS_ONLY = b"HTTP/1.0 400 Bad Request\r\nconnection: close\r\n\r\nthis port only accepts HTTPS: use https://\n"


async def serve_api(
    deps: ApiDeps,
    tls: ssl.SSLContext,
    address: str,
    port: int,
    *,
    stopping: trio.Event,
    task_status: trio.TaskStatus[tuple[str, int]] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve until ``stopping`` is set and in-flight requests finish. Reports (address, port) once listening.

    ``tls`` requests a client certificate but does not require one, so that tokens work. Port 0 picks a free port.
    """
    api = ApiHandler(deps)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(api.run)
        await serve_http(
            api.handle,
            tls,
            address,
            port,
            gate=api.check_before_body,
            account=api.account,
            stopping=stopping,
            task_status=task_status,
        )
        nursery.cancel_scope.cancel()


async def serve_http(
    handler: Handler,
    tls: ssl.SSLContext,
    address: str,
    port: int,
    *,
    gate: BeforeBodyCheck,
    account: AccountOf | None = None,
    stopping: trio.Event,
    task_status: trio.TaskStatus[tuple[str, int]] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve until ``stopping`` is set and in-flight requests finish. Reports (address, port) once listening.

    ``gate`` is called before a body is read. It raises to reject the request, or returns True to discard the body.
    With ``account``, each account gets only a share of the memory for bodies.
    """
    tls.set_alpn_protocols(["h2", "http/1.1"])
    server = HttpServer(handler, gate, stopping, account)
    listeners = await listen(address, port, backlog=_ACCEPT_BACKLOG)
    bound = listeners[0].socket.getsockname()
    async with trio.open_nursery() as connections:
        async with trio.open_nursery() as listening:
            accept = functools.partial(server.accept, tls=tls)
            paced = [_PacedListener(listener, server.handshakes) for listener in listeners]
            listening.start_soon(functools.partial(trio.serve_listeners, handler_nursery=connections), accept, paced)
            task_status.started((bound[0], bound[1]))
            await stopping.wait()
            listening.cancel_scope.cancel()
        server.stop()


class _PacedListener(trio.abc.Listener[trio.SocketStream]):
    """Listener that only accepts a connection once earlier handshakes have had their turn.

    When all clients of a failed master reconnect at once, they wait in the kernel's backlog. If they were all accepted
    together, they would exceed the limit on unauthenticated connections and evict each other.
    """

    def __init__(self, listener: trio.SocketListener, handshakes: trio.CapacityLimiter) -> None:
        self._listener = listener
        self._handshakes = handshakes

    async def accept(self) -> trio.SocketStream:
        await self._handshakes.acquire()
        self._handshakes.release()
        return await self._listener.accept()

    async def aclose(self) -> None:
        await self._listener.aclose()


class HttpServer:
    """Server for the connections of one listener."""

    def __init__(
        self, handler: Handler, gate: BeforeBodyCheck, stopping: trio.Event, account: AccountOf | None = None
    ) -> None:
        self.handler = handler
        self.account = account
        self.account_bytes = Counter[str]()
        self.check_before_body = gate
        self._stopping = stopping
        self._connections: dict[HttpConnection | Http2Connection, None] = {}
        self._http2_streams = Counter[bool]()
        self.handshakes = trio.CapacityLimiter(_CONCURRENT_HANDSHAKES)
        self._unauthenticated = UnauthenticatedConnections()
        self._body_bytes = 0
        self._stream_scopes: dict[trio.CancelScope, float] = {}

    async def accept(self, tcp: trio.SocketStream, tls: ssl.SSLContext) -> None:
        """Serve one TCP connection from handshake to close. No client behaviour can make this raise."""
        try:
            remote = _enable_keepalive(tcp)
        except OSError:  # the client has disconnected
            return
        with self._unauthenticated.accept(remote, limits.HTTP_UNAUTHENTICATED_CONNECTIONS) as on_authenticated:
            stream = TlsStream(tcp, tls, server_side=True)
            if await self._handshake(stream):
                await self.serve(stream, stream.peer_certificate(), remote, on_authenticated)

    async def _handshake(self, stream: TlsStream) -> bool:
        """Return whether the handshake succeeded. If it failed, close the connection."""
        try:
            with trio.fail_after(limits.HTTP_HEADER_SECONDS):
                await stream.accept_handshake(self.handshakes)
        except (trio.BrokenResourceError, trio.TooSlowError, ssl.SSLError, OSError) as error:
            cause = error.__cause__ or error
            get_logger().info("TLS handshake failed", reason=str(cause) or type(cause).__name__)
            if isinstance(cause, ssl.SSLError) and cause.reason == "HTTP_REQUEST":
                await _send_https_only(stream.transport_stream)
            await trio.aclose_forcefully(stream.transport_stream)
            return False
        return True

    async def serve(
        self,
        stream: trio.abc.Stream,
        certificate: ClientCertificate | None = None,
        remote: str = "",
        on_authenticated: Callable[[], None] = lambda: None,
    ) -> None:
        """Serve a connection's requests until either side closes it.

        ``on_authenticated`` is called once the client has authenticated.
        """
        connection: HttpConnection | Http2Connection
        if isinstance(stream, TlsStream) and stream.protocol == "h2":
            from orchestr8.master.apiserver.transport.http2 import connection as http2  # saves memory until it is used

            new_share = functools.partial(_AccountShare, self)
            connection = http2.Http2Connection(
                new_share, self._http2_streams, stream, certificate, remote, on_authenticated
            )
        else:
            connection = HttpConnection(_AccountShare(self), stream, certificate, remote, on_authenticated)
        self._connections[connection] = None
        try:
            if len(self._connections) > limits.HTTP_CONNECTIONS:
                await connection.reject(
                    TooManyRequests("this master has reached its connection limit: try another master")
                )
            else:
                if self._stopping.is_set():  # it was set during the handshake
                    connection.stop()
                await connection.serve()
        except ClientGone:
            pass  # the client has disconnected
        except Exception as error:  # noqa: BLE001 - otherwise one client could stop each master in turn
            get_logger().error("closing a connection after an unexpected error", remote=remote, exc_info=error)
        finally:
            del self._connections[connection]
            with trio.move_on_after(limits.HTTP_CLOSE_SECONDS, shield=True):
                await _close(stream)

    def stop(self) -> None:
        for connection in self._connections:
            connection.stop()
        for scope, grace_seconds in self._stream_scopes.items():
            _cancel_after(scope, grace_seconds)

    @contextmanager
    def until_stopped(self, grace_seconds: float = 0.0) -> Iterator[trio.CancelScope]:
        """Return a cancel scope for open-ended work, such as a stream.

        The scope is cancelled ``grace_seconds`` after the server stops.
        """
        with trio.CancelScope() as scope:
            self._stream_scopes[scope] = grace_seconds
            if self._stopping.is_set():
                _cancel_after(scope, grace_seconds)
            try:
                yield scope
            finally:
                del self._stream_scopes[scope]

    def reserve(self, size_bytes: int) -> None:
        """Reserve memory for part of a body. Raises TooManyRequests if the total for all bodies exceeds the limit."""
        if self._body_bytes + size_bytes > limits.HTTP_BODIES_BYTES:
            raise TooManyRequests("too many large requests are in progress: try again")
        self._body_bytes += size_bytes

    def release(self, size_bytes: int) -> None:
        self._body_bytes -= size_bytes


class _AccountShare:
    """The server as one connection or HTTP/2 stream sees it. It also charges a large body to its sender's account.

    Otherwise one user who uploads slowly could hold all the memory for bodies, and block everyone's writes.
    """

    def __init__(self, server: HttpServer) -> None:
        self.handler, self.until_stopped = server.handler, server.until_stopped
        self.check_before_body: BeforeBodyCheck = self._begin_body
        self._server = server
        self._request: Request | None = None
        self._account = ""
        self._body_bytes = self._charged_bytes = 0

    def _begin_body(self, request: Request) -> bool:
        self._request = request
        return self._server.check_before_body(request)

    def reserve(self, size_bytes: int) -> None:
        server, total_bytes = self._server, self._body_bytes + size_bytes
        # Identifying the account costs a second authentication, which small bodies are not worth.
        if total_bytes > limits.HTTP_UNCHARGED_BODY_BYTES and server.account is not None and self._request is not None:
            self._account = self._account or server.account(self._request)
            server.account_bytes[self._account] += total_bytes - self._charged_bytes
            self._charged_bytes = total_bytes
            if server.account_bytes[self._account] > limits.HTTP_BODIES_BYTES_PER_ACCOUNT:
                raise TooManyRequests(
                    f"the requests of {self._account} exceed the limit of "
                    f"{limits.HTTP_BODIES_BYTES_PER_ACCOUNT // limits.MIB} MiB of bodies per account: try again later"
                )
        server.reserve(size_bytes)
        self._body_bytes = total_bytes

    def release(self, size_bytes: int) -> None:
        self._server.release(size_bytes)
        if self._charged_bytes:
            self._server.account_bytes -= Counter({self._account: self._charged_bytes})
        self._request, self._account, self._body_bytes, self._charged_bytes = None, "", 0, 0


def _cancel_after(scope: trio.CancelScope, grace_seconds: float) -> None:
    if grace_seconds:
        scope.deadline = trio.current_time() + grace_seconds
    else:
        scope.cancel()


async def _send_https_only(tcp: trio.SocketStream) -> None:
    with trio.move_on_after(limits.HTTP_CLOSE_SECONDS), suppress(trio.BrokenResourceError):
        await tcp.send_all(_HTTPS_ONLY)


async def _close(stream: trio.abc.Stream) -> None:
    try:
        await stream.aclose()
    except (trio.BrokenResourceError, OSError):
        await trio.aclose_forcefully(stream)


def _enable_keepalive(tcp: trio.SocketStream) -> str:
    """Enable TCP keepalive, to detect a dead client host within 30 s. Return the client's address."""
    tcp.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 10)
    tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 10)
    tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 2)
    return str(tcp.socket.getpeername()[0])
