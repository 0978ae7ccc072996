"""Serve one HTTP/1.1 connection with h11: read each request in full, handle it and write the response.

A request that is malformed, too large or too slow gets a Status response, and the connection is closed.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from http import HTTPStatus
from typing import Protocol

import h11
import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.access.oidc.provider import KeysPending
from orchestr8.master.apiserver.authentication import is_git_webhook
from orchestr8.master.apiserver.messages import (
    BeforeBodyCheck,
    ClientCertificate,
    ClientGone,
    Handler,
    HttpError,
    RelayedResponse,
    Request,
    Response,
    Send,
    SocketResponse,
    StreamResponse,
    too_large,
)
from orchestr8.master.apiserver.statuses import error_response
from orchestr8.master.apiserver.transport.client_stream import ClientStream
from orchestr8.master.apiserver.transport.headers import (
    HeaderCache,
    build_request,
    describe_protocol_error,
    encode_head,
    has_body,
    parse_headers,
    response_head,
)
from orchestr8.master.apiserver.transport.streaming import StreamWriter
from orchestr8.master.apiserver.transport.websocket import RawSocket, serve_socket

# A chunk can be a single byte, so the size of a body does not bound the work of parsing it.
MAX_CHUNKS = 8_192
_CHUNKS_PER_STEP = 256
ReserveBytes = Callable[[int], None]


class ConnectionServer(Protocol):
    """The interface that a connection needs from its listener (server.HttpServer)."""

    handler: Handler
    check_before_body: BeforeBodyCheck

    def until_stopped(self, grace_seconds: float = 0.0) -> AbstractContextManager[trio.CancelScope]: ...
    def reserve(self, size_bytes: int) -> None: ...
    def release(self, size_bytes: int) -> None: ...


class HttpConnection:
    """One client connection.

    Every method raises ClientGone if the client has disconnected. ``on_authenticated`` is called once the client has
    authenticated.
    """

    def __init__(
        self,
        server: ConnectionServer,
        stream: trio.abc.Stream,
        certificate: ClientCertificate | None,
        remote: str,
        on_authenticated: Callable[[], None],
    ) -> None:
        self._server = server
        self._client = ClientStream(stream)
        self._certificate = certificate
        self._remote = remote
        self._on_authenticated: Callable[[], None] | None = on_authenticated  # None once it has been called
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=limits.HTTP_HEADER_BYTES)
        self._request_head: h11.Request | None = None
        self._headers = HeaderCache()
        self._has_buffered_request = False  # h11 has buffered the start of the next request
        self._reserved_bytes = 0
        self._scope = trio.CancelScope()
        self._idle_at = math.inf
        self._idle_since: float | None = None
        self._is_stopping = False

    async def serve(self) -> None:
        """Serve requests until either side closes the connection, the idle timeout expires, or ``stop`` is called."""
        with self._scope:
            while True:
                data = b"" if self._has_buffered_request else await self._wait_for_request()
                self._reset_idle_timeout()
                if not await self._exchange(data):
                    return

    def stop(self) -> None:
        """Close the connection after the current request.

        A connection that was just opened or used may still start one. Its request is probably on the way, and the
        client would not know whether a write that got no response was applied.
        """
        self._is_stopping = True
        if self._idle_since is not None:
            self._scope.deadline = self._idle_since + limits.HTTP_STOP_GRACE_SECONDS
            self._idle_at = math.inf

    async def _wait_for_request(self) -> bytes:
        self._reset_idle_timeout()
        self._idle_since = trio.current_time()
        if self._is_stopping:
            self.stop()
        data = await self._client.receive()
        self._idle_since = None
        return data

    async def _exchange(self, data: bytes) -> bool:
        """Serve one request, which starts with ``data`` or h11's buffer. Return False to close the connection."""
        try:
            repeated_request = self._headers.read(data)
            if repeated_request is not None:
                self._reserve(len(repeated_request.body))
                request = build_request(*repeated_request, self._certificate, self._remote)
            else:
                if not self._has_buffered_request:
                    self._http.receive_data(data)
                parsed = await self._read(self._reserve)
                if parsed is None:
                    return False
                request = parsed
                self._headers.learn(data, request.headers)
            response = await self._server.handler(request)
            if self._on_authenticated and (
                not isinstance(response, Response) or response.status != HTTPStatus.UNAUTHORIZED
            ):
                self._mark_authenticated(request)
            if repeated_request is not None:
                if isinstance(response, Response) and not self._is_stopping and (encoded := encode_head(response)):
                    await self._client.send_response(encoded, response.body)
                    return True
                self._http.receive_data(data)
                await self._read(lambda size_bytes: None)
            if isinstance(response, RelayedResponse):  # the request body stays reserved until the response finishes
                await self._write_stream(response)
        except Orchestr8Error as error:
            await self.reject(error)
            return False
        finally:
            self._server.release(self._reserved_bytes)
            self._reserved_bytes = 0
        head = self._request_head
        assert head is not None
        if isinstance(response, SocketResponse):
            await (self._write_raw(response) if request.spdy else self._write_socket(head, response))
            return False
        if isinstance(response, StreamResponse):
            if head.method == b"HEAD":  # HEAD must not wait for an endless body
                response = msgspec.structs.replace(response, run=_send_empty_body)
            await self._write_stream(response)
        elif isinstance(response, Response):
            await self._write(response, close=self._is_stopping)
        if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
            return False
        self._http.start_next_cycle()
        self._request_head = None  # otherwise an error response after a HEAD request would lack its body
        self._has_buffered_request = bool(self._http.trailing_data[0])
        return self._has_buffered_request or isinstance(response, Response) or not self._is_stopping

    async def reject(self, error: Orchestr8Error) -> None:
        """Send an error Status as the response. The caller must then close the connection."""
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            await self._write(error_response(error), close=True)
            if self._http.their_state is h11.SEND_BODY:
                await self._drain()

    # -- reading --------------------------------------------------------------------------------------

    def _reset_idle_timeout(self) -> None:
        """Reset the idle timeout to HTTP_IDLE_SECONDS, which is longer than any non-streaming request takes.

        The connection has a single cancel scope, whose deadline moves at most once a second. A new scope for each wait
        would add about 10% to the cost of a request.
        """
        earliest = trio.current_time() + limits.HTTP_IDLE_SECONDS
        if not earliest <= self._idle_at < math.inf:
            self._scope.deadline = self._idle_at = earliest + 1

    async def _read(self, reserve: ReserveBytes) -> Request | None:
        """Parse a request whose first bytes h11 has already received. Return None if the client disconnects."""
        head = await self._next_event(trio.current_time() + limits.HTTP_HEADER_SECONDS)
        if not isinstance(head, h11.Request):
            return None
        self._request_head = head
        if head.method == b"CONNECT":  # any successful response would turn the connection into a tunnel
            raise HttpError(405, "MethodNotAllowed", "CONNECT is not supported: this server is not a proxy")
        method, target = head.method.decode("ascii"), head.target.decode("ascii")
        request = build_request(method, target, parse_headers(head.headers), b"", self._certificate, self._remote)
        drops_body = False
        if has_body(head):
            # The handler waits for the keys. Until then, ``reserve`` accepts only a body too small to be charged.
            with suppress(KeysPending):
                drops_body = self._server.check_before_body(request)
                self._mark_authenticated(request)
        body = await self._read_body(head, None if drops_body else reserve, is_git_webhook(request))
        return msgspec.structs.replace(request, body=body)

    def _mark_authenticated(self, request: Request) -> None:
        """Mark the client as authenticated, unless the request had no credentials, like a health check."""
        if self._on_authenticated and has_credentials(request):
            self._on_authenticated()
            self._on_authenticated = None

    async def _read_body(self, head: h11.Request, reserve: ReserveBytes | None, is_webhook: bool) -> bytes:
        """Read the body. If ``reserve`` is None, discard it."""
        length = next((value for name, value in head.headers if name == b"content-length"), b"0")
        check_body_size(int(length), is_webhook)
        if self._http.they_are_waiting_for_100_continue:
            interim = h11.InformationalResponse(status_code=100, headers=[], reason="Continue")
            await self._client.send(self._http.send(interim))
        body, size_bytes, chunks = bytearray(), 0, 0
        deadline = trio.current_time() + limits.HTTP_BODY_SECONDS
        while isinstance(event := await self._next_event(deadline), h11.Data):
            size_bytes += len(event.data)
            if reserve is not None:
                reserve(len(event.data))
                body += event.data
            check_body_size(size_bytes, is_webhook)
            if event.chunk_start:
                chunks += 1
                if chunks > MAX_CHUNKS:
                    raise too_large(f"the body exceeds the limit of {MAX_CHUNKS} chunks: send larger chunks")
                if chunks % _CHUNKS_PER_STEP == 0:
                    await trio.lowlevel.checkpoint()
        if not isinstance(event, h11.EndOfMessage):
            raise ClientGone
        return bytes(body)

    async def _next_event(self, deadline: float) -> h11.Event | type[h11.NEED_DATA] | type[h11.PAUSED]:
        try:
            while (event := self._http.next_event()) is h11.NEED_DATA:
                with trio.fail_at(deadline):
                    self._http.receive_data(await self._client.receive())
        except h11.RemoteProtocolError as error:
            message = f"invalid HTTP/1.1 request: {describe_protocol_error(error)}"
            raise HttpError(error.error_status_hint, "BadRequest", message) from error
        except trio.TooSlowError as error:
            raise HttpError(408, "Timeout", "the request did not arrive in time") from error
        return event

    def _reserve(self, size_bytes: int) -> None:
        """Reserve memory for the current request's body as it arrives."""
        self._server.reserve(size_bytes)
        self._reserved_bytes += size_bytes

    # -- writing --------------------------------------------------------------------------------------

    async def _write(self, response: Response, *, close: bool = False) -> None:
        headers = (
            ("content-type", response.content_type),
            ("content-length", str(len(response.body))),
            *response.headers,
            *([("connection", "close")] if close else ()),
        )
        parts = [self._http.send(response_head(response.status, headers))]
        if response.body and (self._request_head is None or self._request_head.method != b"HEAD"):
            parts.append(self._http.send(h11.Data(data=response.body)))
        parts.append(self._http.send(h11.EndOfMessage()))
        await self._client.send(b"".join(part for part in parts if part))

    async def _write_stream(self, response: StreamResponse | RelayedResponse) -> None:
        """Write a streaming response. When the server stops, a relayed response gets a short grace period."""
        grace_seconds = limits.HTTP_CLOSE_SECONDS if isinstance(response, RelayedResponse) else 0.0
        failure = await StreamWriter(self._client, self._http, response).write(self._stream_scope(grace_seconds))
        if failure is not None:
            await self._write(error_response(failure))

    def _stream_scope(self, grace_seconds: float = 0.0) -> AbstractContextManager[trio.CancelScope]:
        """Disable the idle timeout and return the scope for a response that may run until the server stops."""
        self._scope.deadline = self._idle_at = math.inf
        return self._server.until_stopped(grace_seconds)

    async def _write_socket(self, head: h11.Request, response: SocketResponse) -> None:
        try:
            await serve_socket(
                head,
                response,
                receive=self._client.receive,
                send=self._client.send,
                leftover=self._http.trailing_data[0],
                endless=self._stream_scope(),
            )
        except BadRequest as error:
            await self.reject(error)

    async def _write_raw(self, response: SocketResponse) -> None:
        """Switch the connection to SPDY and serve it, like ``_write_socket``."""
        headers = [
            ("connection", "Upgrade"),
            ("upgrade", "SPDY/3.1"),
            ("x-stream-protocol-version", response.subprotocol),
        ]
        await self._client.send(self._http.send(h11.InformationalResponse(status_code=101, headers=headers)) or b"")
        with self._stream_scope():
            try:
                await response.run(RawSocket(self._http.trailing_data[0], self._client.receive, self._client.send))
            except Orchestr8Error as error:
                get_logger().info("a stream ended with an error", code=error.code, why=error.message)

    async def _drain(self) -> None:
        """Discard input briefly. Closing with unread data would reset the connection and lose the response."""
        with trio.move_on_after(limits.HTTP_CLOSE_SECONDS):
            while await self._client.receive():
                pass


def check_body_size(size_bytes: int, is_webhook: bool) -> None:
    if size_bytes > (limit := limits.GIT_WEBHOOK_BODY_BYTES if is_webhook else limits.HTTP_BODY_BYTES):
        raise too_large(f"the body is longer than {limit} bytes")


def has_credentials(request: Request) -> bool:
    return bool(request.certificate or request.headers.get("authorization")) and not is_git_webhook(request)


async def _send_empty_body(send: Send) -> None:
    await send(b"")
