"""Serves the kubelet's API over HTTPS on the node's own port, to the users of the cluster's API who have the right.

A master signs the server's certificate, whose key is only in memory, and says who a client is and whether it may ask.
So the port opens when a master was reached, and without masters nobody new is let in. A port that another program has
is no reason to stop the worker: it is tried again.
"""

from __future__ import annotations

import datetime as dt
import ssl
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from urllib.parse import unquote

import h11
import msgspec
import trio

from orchestr8 import limits
from orchestr8.clock import Clock
from orchestr8.errors import Forbidden, Orchestr8Error, Unauthenticated, Unavailable
from orchestr8.logs import get_logger
from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.files import TlsIdentity
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.network import UnauthenticatedConnections
from orchestr8.rpc.service import PeerCertificate
from orchestr8.rpc.tls import TlsStream
from orchestr8.wakeup import Wakeup
from orchestr8.worker.agent.node.kubelet_api.paths import TEXT, KubeletPaths, Reply

_CONNECTIONS = 128
_STRANGERS = 32  # connections whose client has not been let in yet
_IDLE_SECONDS = 120.0  # Prometheus keeps its connection between two scrapes
_CALL_SECONDS = 10.0
_QUESTIONS_AT_ONCE = 4  # strangers must not use up the calls of the node's session
_ALLOWED_SECONDS = 60.0  # a right that was taken away lasts so long; a revoked certificate is forgotten at once
_ALLOWED_KEPT = 256
_RETRY_SECONDS = 30.0
_LOOK_SECONDS = 3_600.0
_NEVER = dt.datetime.max.replace(tzinfo=dt.UTC)
_CLIENT_ERRORS = (trio.BrokenResourceError, trio.TooSlowError, h11.ProtocolError, OSError)


class _Question(msgspec.Struct, frozen=True):
    """Holds the params of ``kubelet.authorize``; ``path`` has only the first part, on which rights depend."""

    path: str
    authorization: str
    certificate: PeerCertificate | None


class KubeletServer:
    """Serves one port. ``connection()`` leads to a master, or is None; ``session_began`` must be set with each one."""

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
        self._strangers = UnauthenticatedConnections()
        self._asking = trio.CapacityLimiter(_QUESTIONS_AT_ONCE)
        self._allowed_until: dict[_Question, float] = {}

    async def run(self, port: int) -> None:
        """Serve on all addresses of the host until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_certificate)
            await self._certified.wait()
            while True:
                try:
                    await trio.serve_tcp(self._accept, port)
                except* OSError as errors:
                    why = str(errors.exceptions[0])
                    get_logger().warning("the kubelet's API is not served: see worker.kubelet_port", port=port, why=why)
                await trio.sleep(_RETRY_SECONDS)

    def forget_clients(self) -> None:
        """Ask a master anew about every client."""
        self._allowed_until = {}

    async def follow(self, ca_pem: bytes) -> bool:
        """Get a new certificate unless the server has none or these CAs already, and tell whether it has them then."""
        if self._ca_pem not in (b"", ca_pem):
            await self._certify()
        return self._ca_pem in (b"", ca_pem)

    async def _keep_certificate(self) -> None:
        """Get a certificate in each session, since the host's address may have changed, and before it ends."""
        renew_at = _NEVER
        while True:
            with trio.move_on_after(_RETRY_SECONDS if renew_at <= self._clock.now() else _LOOK_SECONDS) as quiet:
                await self.session_began.wait()
            if quiet.cancelled_caught and self._clock.now() < renew_at:
                continue
            try:
                renew_at = await self._certify()
            except Orchestr8Error as error:
                get_logger().info("no certificate for the kubelet's API yet", why=error.message)
                # An older master has no such method, and its upgrade begins another session.
                renew_at = _NEVER if isinstance(error, Forbidden) else self._clock.now()

    async def _certify(self) -> dt.datetime:
        """Get a certificate and the CAs of clients, and return when that is due again."""
        self.forget_clients()  # a certificate may have been revoked while there was no session
        request = certificates.signing_request(self._key, certificates.node("server"))  # the master decides the subject
        answer = await self._call("kubelet.certificate", {"csr_pem": request})
        identity = TlsIdentity(answer["ca_pem"], answer["certificate_pem"], ca.key_to_pem(self._key))
        self._tls, self._ca_pem = tls_contexts.api_server(identity), identity.ca_pem
        self._certified.set()
        return certificates.read(identity.certificate_pem).renew_at

    async def _call(self, method: str, params: object) -> dict[str, bytes]:
        with trio.move_on_after(_CALL_SECONDS):
            async with self._asking:
                if (connection := self._connection()) is not None:
                    answer: dict[str, bytes] = await connection.call(method, params)
                    return answer
        raise Unavailable("this node reaches no master")

    async def _accept(self, tcp: trio.SocketStream) -> None:
        """Serve one connection. Never raises because of what a client does."""
        assert self._tls is not None
        if not self._connections.available_tokens:
            return
        with suppress(*_CLIENT_ERRORS), self._strangers.accept(tcp.socket.getpeername()[0], _STRANGERS) as let_in:
            async with self._connections:
                stream = TlsStream(tcp, self._tls, server_side=True)
                with trio.fail_after(limits.HTTP_HEADER_SECONDS):
                    await stream.do_handshake()
                http = h11.Connection(h11.SERVER, max_incomplete_event_size=limits.HTTP_HEADER_BYTES)
                while isinstance(request := await _next_event(stream, http), h11.Request):
                    await self._exchange(stream, http, request, let_in)
                    if not isinstance(http.next_event(), h11.EndOfMessage) or http.our_state is not h11.DONE:
                        break  # no path takes a body
                    http.start_next_cycle()
                with trio.fail_after(limits.HTTP_CLOSE_SECONDS):
                    await stream.aclose()

    async def _exchange(
        self, stream: TlsStream, http: h11.Connection, request: h11.Request, let_in: Callable[[], None]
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
            await self._authorize(_question(path, request, stream))
        except Orchestr8Error as error:
            status = 401 if isinstance(error, Unauthenticated) else 403 if isinstance(error, Forbidden) else 503
            await reply.whole(status, TEXT, error.message.encode())
        else:
            let_in()
            if request.method in (b"GET", b"HEAD"):
                await self._paths.answer(path, query, reply)
            else:
                await reply.whole(405, TEXT, b"this API only reads: use GET")
        await write(h11.EndOfMessage())

    async def _authorize(self, question: _Question) -> None:
        """Raise Unauthenticated or Forbidden as a master says, or another Orchestr8Error if none says anything."""
        if not question.authorization and question.certificate is None:
            raise Unauthenticated("Unauthorized")
        allowed_until = self._allowed_until  # an answer that is under way while all is forgotten must not be kept
        if allowed_until.get(question, float("-inf")) <= trio.current_time():
            allowed_until.pop(question, None)
            await self._call("kubelet.authorize", msgspec.to_builtins(question))
            allowed_until[question] = trio.current_time() + _ALLOWED_SECONDS
            if len(allowed_until) > _ALLOWED_KEPT:
                del allowed_until[next(iter(allowed_until))]


async def _next_event(stream: TlsStream, http: h11.Connection) -> object:
    with trio.fail_after(_IDLE_SECONDS):
        while (event := http.next_event()) is h11.NEED_DATA:
            http.receive_data(await stream.receive_some())
    return event


def _question(path: str, request: h11.Request, stream: TlsStream) -> _Question:
    return _Question(
        path="/".join(path.split("/")[:2]),
        authorization=dict(request.headers).get(b"authorization", b"").decode("latin-1"),
        certificate=stream.peer_certificate(),
    )
