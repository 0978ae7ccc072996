"""Serves the kubelet API over HTTPS on the node's own port to authorized cluster users.

A master signs the server certificate, whose key stays in memory, and authenticates and authorizes each client. The port
therefore opens only after a master has been reached, and clients are rejected while no master is available, except
recently approved certificates. If another program is using the port, the worker keeps running and retries.
"""

from __future__ import annotations

import datetime as dt
import ssl
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from urllib.parse import unquote

import h11
import trio

from orchestr8 import limits
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import Forbidden, Orchestr8Error, Unauthenticated, Unavailable
from orchestr8.logs import get_logger
from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.files import TlsIdentity
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods import Params, Response, RpcCall
from orchestr8.rpc.methods.nodes import KUBELET_AUTHORIZE, KUBELET_CERTIFICATE, KubeletCertificateParams, KubeletClient
from orchestr8.rpc.network import UnauthenticatedConnections
from orchestr8.rpc.tls import TlsStream
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.node.kubelet_api.paths import TEXT, KubeletPaths, Reply

_CONNECTIONS = 128
_MAX_UNAUTHENTICATED = 32  # connections whose client is not authorized yet
_IDLE_SECONDS = 120.0  # Prometheus keeps its connection open between scrapes
_CALL_SECONDS = 10.0
_MAX_CONCURRENT_CALLS = 4  # unauthenticated clients must not exhaust the session's RPC capacity
_AUTHORIZATION_CACHE_SECONDS = 60.0  # how long a certificate keeps a removed permission; revocation is immediate
_AUTHORIZATION_CACHE_SIZE = 256
_RETRY_SECONDS = 30.0
_RENEWAL_CHECK_SECONDS = 3_600.0
_NEVER = dt.datetime.max.replace(tzinfo=dt.UTC)
_CLIENT_ERRORS = (trio.BrokenResourceError, trio.TooSlowError, h11.ProtocolError, OSError)


class KubeletServer:
    """The kubelet API server.

    ``connection()`` returns the master connection or None. The caller sets ``session_began`` for each new session.
    """

    def __init__(self, paths: KubeletPaths, connection: Callable[[], RpcConnection | None], clock: Clock) -> None:
        self.session_began = Wakeup()
        self._paths = paths
        self._connection = connection
        self._clock = clock
        self._tls: ssl.SSLContext | None = None
        self._key = ca.new_key()
        self._ca_pem = b""
        self._certified = trio.Event()
        self._connections = trio.CapacityLimiter(_CONNECTIONS)
        self._unauthenticated = UnauthenticatedConnections()
        self._call_limiter = trio.CapacityLimiter(_MAX_CONCURRENT_CALLS)
        self._allowed_until: dict[KubeletClient, float] = {}

    async def run(self, port: int) -> None:
        """Serve on all addresses of the host until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._renew_certificate)
            await self._certified.wait()
            while True:
                try:
                    await trio.serve_tcp(self._accept, port)
                except* OSError as errors:
                    why = str(errors.exceptions[0])
                    get_logger().warning("cannot serve the kubelet API; check worker.kubelet_port", port=port, why=why)
                await trio.sleep(_RETRY_SECONDS)

    def forget_clients(self) -> None:
        """Clear the authorization cache."""
        self._allowed_until = {}

    async def follow(self, ca_pem: bytes) -> bool:
        """Renew the certificate if the server has one and trusts other CAs. Return whether it is now up to date."""
        if self._ca_pem not in (b"", ca_pem):
            await self._certify()
        return self._ca_pem in (b"", ca_pem)

    async def _renew_certificate(self) -> None:
        """Request a certificate for each new session, since the host's address may have changed, and before expiry."""
        renew_at = self._clock.now() if self._certified.is_set() else _NEVER  # a restart has forgotten the time
        while True:
            checked_at = self._clock.now()
            with trio.move_on_after(
                _RETRY_SECONDS if renew_at <= self._clock.now() else _RENEWAL_CHECK_SECONDS
            ) as timeout:
                await self.session_began.wait()
            if timeout.cancelled_caught and checked_at <= self._clock.now() < renew_at:
                continue
            try:
                renew_at = await self._certify()
            except Orchestr8Error as error:
                get_logger().info("failed to obtain a certificate for the kubelet API", why=error.message)
                renew_at = self._clock.now()

    async def _certify(self) -> dt.datetime:
        """Obtain a certificate and the client CAs, and return when to renew them."""
        self.forget_clients()  # a certificate may have been revoked while there was no session
        request = certificates.signing_request(self._key, certificates.node("server"))  # the master decides the subject
        issued = await self._call(KUBELET_CERTIFICATE, KubeletCertificateParams(request))
        identity = TlsIdentity(issued.ca_pem, issued.certificate_pem, ca.key_to_pem(self._key))
        self._tls, self._ca_pem = tls_contexts.api_server(identity), identity.ca_pem
        self._certified.set()
        return certificates.read(identity.certificate_pem).renew_at

    async def _call(self, method: RpcCall[Params, Response], params: Params) -> Response:
        with trio.move_on_after(_CALL_SECONDS):
            async with self._call_limiter:
                if (connection := self._connection()) is not None:
                    return await method.call(connection, params)
        raise Unavailable("this node cannot reach a master")

    async def _accept(self, tcp: trio.SocketStream) -> None:
        """Serve one connection. Client errors never propagate."""
        assert self._tls is not None
        if not self._connections.available_tokens:
            return
        with (
            ErrorBoundary("a kubelet API request"),
            suppress(*_CLIENT_ERRORS),
            self._unauthenticated.accept(tcp.socket.getpeername()[0], _MAX_UNAUTHENTICATED) as mark_authenticated,
        ):
            async with self._connections:
                stream = TlsStream(tcp, self._tls, server_side=True)
                with trio.fail_after(limits.HTTP_HEADER_SECONDS):
                    await stream.do_handshake()
                http = h11.Connection(h11.SERVER, max_incomplete_event_size=limits.HTTP_HEADER_BYTES)
                while isinstance(request := await _next_event(stream, http), h11.Request):
                    await self._exchange(stream, http, request, mark_authenticated)
                    if not isinstance(http.next_event(), h11.EndOfMessage) or http.our_state is not h11.DONE:
                        break  # no endpoint accepts a request body
                    http.start_next_cycle()
                with trio.fail_after(limits.HTTP_CLOSE_SECONDS):
                    await stream.aclose()

    async def _exchange(
        self, stream: TlsStream, http: h11.Connection, request: h11.Request, mark_authenticated: Callable[[], None]
    ) -> None:
        async def write(event: h11.Response | h11.Data | h11.EndOfMessage) -> None:
            with trio.fail_after(limits.HTTP_WRITE_SECONDS):
                await stream.send_all(http.send(event))

        async def begin(status: int, content_type: str) -> None:
            headers = [("content-type", content_type), ("x-content-type-options", "nosniff")]
            await write(h11.Response(status_code=status, headers=headers, reason=HTTPStatus(status).phrase))

        async def send(data: bytes) -> None:
            if request.method != b"HEAD":
                await write(h11.Data(data=data))

        target, _, query = request.target.decode("latin-1").partition("?")
        path, reply = unquote(target), Reply(begin, send)
        try:
            await self._authorize(_authorization_request(path, request, stream))
        except Orchestr8Error as error:
            status = 401 if isinstance(error, Unauthenticated) else 403 if isinstance(error, Forbidden) else 503
            await reply.respond(status, TEXT, error.message.encode())
        else:
            mark_authenticated()
            if request.method in (b"GET", b"HEAD"):
                await self._paths.answer(path, query, reply)
            else:
                await reply.respond(405, TEXT, b"this API is read-only: use GET")
        await write(h11.EndOfMessage())

    async def _authorize(self, request: KubeletClient) -> None:
        """Raise Unauthenticated or Forbidden if a master rejects the client, or another error if none responds."""
        if request.authorization:  # never cached, because a token ends as soon as its account or pod is deleted
            await self._call(KUBELET_AUTHORIZE, request)
            return
        if request.certificate is None:
            raise Unauthenticated("Unauthorized")
        allowed_until = self._allowed_until  # bind now, so that a cache reset also discards a response in flight
        if allowed_until.get(request, float("-inf")) <= trio.current_time():
            allowed_until.pop(request, None)
            await self._call(KUBELET_AUTHORIZE, request)
            allowed_until[request] = trio.current_time() + _AUTHORIZATION_CACHE_SECONDS
            if len(allowed_until) > _AUTHORIZATION_CACHE_SIZE:
                del allowed_until[next(iter(allowed_until))]


async def _next_event(stream: TlsStream, http: h11.Connection) -> object:
    with trio.fail_after(_IDLE_SECONDS):
        while (event := http.next_event()) is h11.NEED_DATA:
            http.receive_data(await stream.receive_some())
    return event


def _authorization_request(path: str, request: h11.Request, stream: TlsStream) -> KubeletClient:
    return KubeletClient(
        path="/".join(path.split("/")[:2]),
        authorization=dict(request.headers).get(b"authorization", b"").decode("latin-1"),
        certificate=stream.peer_certificate(),
    )
