"""Serve one HTTP/1.1 connection: read requests whole, handle them one after another, write the responses. Uses h11.

Input that is not HTTP/1.1, too large or too late gets a Status, and the connection is closed. While a stream is
written, the connection is also read, so that a client's departure ends the stream at once; until the first byte is
written, an error still becomes a proper Status.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from http import HTTPStatus
from typing import Protocol

import h11
import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.messages import (
    BeforeBodyCheck,
    ClientCertificate,
    ClientGone,
    EagerSend,
    Handler,
    Headers,
    HttpError,
    Relay,
    RelayedResponse,
    Request,
    Response,
    Send,
    SocketResponse,
    StreamResponse,
)
from orchestr8.master.apiserver.statuses import error_response
from orchestr8.master.apiserver.transport.headers import (
    HeaderCache,
    build_request,
    encode_response,
    has_body,
    parse_headers,
    response_head,
)
from orchestr8.master.apiserver.transport.websocket import RawSocket, serve_socket
from orchestr8.rpc.tls import TlsStream

_READ_BYTES = 64 * limits.KIB
_TOO_LARGE_MESSAGE = f"the body is longer than {limits.HTTP_BODY_BYTES} bytes"
_CONNECTION_ERRORS = (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError, ssl.SSLError, OSError)
Taker = Callable[[int], None]


class ConnectionServer(Protocol):
    """Declare what a connection needs from the listener that it belongs to (server.HttpServer)."""

    handler: Handler
    check_before_body: BeforeBodyCheck

    def until_stopped(self, grace_seconds: float = 0.0) -> AbstractContextManager[trio.CancelScope]: ...
    def reserve(self, size_bytes: int) -> None: ...
    def release(self, size_bytes: int) -> None: ...


class HttpConnection:
    """Serve the requests of one connection; the owner calls ``exchange`` until it returns False.

    Every method raises ClientGone when the client has disconnected. ``on_authenticated`` is called when the client has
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
        self._stream = stream
        self._certificate = certificate
        self._remote = remote
        self._authenticated = on_authenticated
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=limits.HTTP_HEADER_BYTES)
        self._request_head: h11.Request | None = None
        self._headers = HeaderCache()

    async def exchange(self) -> bool:
        """Serve one request. Return False when the connection is to be closed."""
        try:
            data, repeated_request = b"", None
            if not self._http.trailing_data[0]:
                first = await self._wait()
                if first is None:
                    return False
                data, repeated_request = first, self._headers.read(first)
                if repeated_request is None:
                    self._http.receive_data(data)
            with self._reserved_bytes() as reserve:
                if repeated_request is not None:
                    reserve(len(repeated_request.body))
                    request = self._to_request(*repeated_request)
                else:
                    parsed = await self._read(reserve)
                    if parsed is None:
                        return False
                    request = parsed
                    self._headers.learn(data, request.headers)
                response = await self._server.handler(request)
                if not isinstance(response, Response) or response.status != HTTPStatus.UNAUTHORIZED:
                    self._accepted(request)
                if repeated_request is not None:
                    if isinstance(response, Response) and (encoded := encode_response(response)):
                        await self._send(encoded)
                        return True
                    self._http.receive_data(data)
                    await self._read(lambda size_bytes: None)
                if isinstance(response, RelayedResponse):  # its body stays reserved until the response ends
                    await self._write_stream(response)
        except Orchestr8Error as error:
            await self.refuse(error)
            return False
        head = self._request_head
        assert head is not None
        if isinstance(response, SocketResponse):
            await (self._write_raw(response) if request.spdy else self._write_socket(head, response))
            return False
        if isinstance(response, StreamResponse):
            if head.method == b"HEAD":  # a HEAD must not wait for a body without an end
                response = msgspec.structs.replace(response, run=_nothing)
            await self._write_stream(response)
        elif isinstance(response, Response):
            await self._write(response)
        if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
            return False
        self._http.start_next_cycle()
        return True

    async def refuse(self, error: Orchestr8Error) -> None:
        """Send a Status in place of a response; the connection must be closed after it."""
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            response = error_response(error)
            await self._write(
                Response(response.status, response.body, headers=(*response.headers, ("connection", "close")))
            )
            if self._http.their_state is h11.SEND_BODY:
                await self._drain()

    # -- reading --------------------------------------------------------------------------------------

    async def _wait(self) -> bytes | None:
        """Return the first bytes of a request; None when the client is idle for too long or the server stops."""
        with self._server.until_stopped() as scope:
            scope.deadline = trio.current_time() + limits.HTTP_IDLE_SECONDS
            return await self._receive()
        return None

    async def _read(self, reserve: Taker) -> Request | None:
        """Parse a request with h11, which has its first bytes already. Return None when the client disconnects."""
        head = await self._next_event(trio.current_time() + limits.HTTP_HEADER_SECONDS)
        if not isinstance(head, h11.Request):
            return None
        self._request_head = head
        request = self._to_request(head.method.decode("ascii"), head.target.decode("ascii"), parse_headers(head))
        if has_body(head):
            self._server.check_before_body(request)
            self._accepted(request)
        return msgspec.structs.replace(request, body=await self._read_body(head, reserve))

    def _accepted(self, request: Request) -> None:
        """Count the client as authenticated, unless its request got in without credentials, as health checks do."""
        if request.certificate is not None or request.headers.get("authorization"):
            self._authenticated()

    def _to_request(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> Request:
        return build_request(method, target, headers, body, self._certificate, self._remote)

    async def _read_body(self, head: h11.Request, reserve: Taker) -> bytes:
        length = next((value for name, value in head.headers if name == b"content-length"), b"0")
        if int(length) > limits.HTTP_BODY_BYTES:
            raise HttpError(413, "RequestEntityTooLarge", _TOO_LARGE_MESSAGE)
        if self._http.they_are_waiting_for_100_continue:
            await self._send(self._http.send(h11.InformationalResponse(status_code=100, headers=[], reason="Continue")))
        body = bytearray()
        deadline = trio.current_time() + limits.HTTP_BODY_SECONDS
        while isinstance(event := await self._next_event(deadline), h11.Data):
            reserve(len(event.data))
            body += event.data
            if len(body) > limits.HTTP_BODY_BYTES:
                raise HttpError(413, "RequestEntityTooLarge", _TOO_LARGE_MESSAGE)
        if not isinstance(event, h11.EndOfMessage):
            raise ClientGone
        return bytes(body)

    async def _next_event(self, deadline: float) -> h11.Event | type[h11.NEED_DATA] | type[h11.PAUSED]:
        try:
            with trio.fail_at(deadline):
                while (event := self._http.next_event()) is h11.NEED_DATA:
                    self._http.receive_data(await self._receive())
        except h11.RemoteProtocolError as error:
            raise HttpError(error.error_status_hint, "BadRequest", f"this is not HTTP/1.1: {error}") from error
        except trio.TooSlowError as error:
            raise HttpError(408, "Timeout", "the request did not arrive in time") from error
        return event

    @contextmanager
    def _reserved_bytes(self) -> Iterator[Taker]:
        """Reserve memory for the body of one request as it arrives, and release it at the end."""
        reserved_bytes = 0

        def reserve(size_bytes: int) -> None:
            nonlocal reserved_bytes
            self._server.reserve(size_bytes)
            reserved_bytes += size_bytes

        try:
            yield reserve
        finally:
            self._server.release(reserved_bytes)

    # -- writing --------------------------------------------------------------------------------------

    async def _write(self, response: Response) -> None:
        headers = (
            ("content-type", response.content_type),
            ("content-length", str(len(response.body))),
            *response.headers,
        )
        parts = [self._http.send(response_head(response.status, headers))]
        if response.body and (self._request_head is None or self._request_head.method != b"HEAD"):
            parts.append(self._http.send(h11.Data(data=response.body)))
        parts.append(self._http.send(h11.EndOfMessage()))
        await self._send(b"".join(part for part in parts if part))

    async def _write_stream(self, response: StreamResponse | RelayedResponse) -> None:
        """Write a stream until it ends.

        When the server stops, a ``StreamResponse`` ends at once; a relayed one gets a moment to finish, or breaks off.
        """
        relayed = isinstance(response, RelayedResponse)
        start: h11.Response | None = None
        if isinstance(response, StreamResponse):
            start = response_head(response.status, (("content-type", response.content_type), *response.headers))
        failure: Orchestr8Error | ClientGone | None = None
        sending = trio.CancelScope()

        async def begin(status: int, headers: Headers) -> None:
            nonlocal start
            start = response_head(status, (*headers, *response.headers))
            await send(b"")

        async def send(data: bytes) -> None:
            nonlocal sending
            await trio.lowlevel.checkpoint_if_cancelled()
            head = self._http.send(start) if start and self._http.our_state is h11.SEND_RESPONSE else b""
            body = self._http.send(h11.Data(data=data)) if data else b""
            with trio.CancelScope(shield=True) as sending:  # a chunk that is cut off would be an error, not an end
                await self._send((head or b"") + (body or b""))
            if sending.cancelled_caught:
                raise ClientGone

        async def notice_leaving() -> None:
            nonlocal failure
            try:
                data = await self._receive()
            except ClientGone:
                data = b""
            except trio.Cancelled:
                sending.deadline = trio.current_time() + limits.HTTP_CLOSE_SECONDS
                raise
            if not data:
                failure = ClientGone()
                sending.cancel()
                scope.cancel()
            else:
                self._http.receive_data(data)  # the next request has come early: it is handled after this one

        with self._server.until_stopped(limits.HTTP_CLOSE_SECONDS if relayed else 0.0) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(notice_leaving)
                try:
                    await (
                        response.run(Relay(begin, send))
                        if isinstance(response, RelayedResponse)
                        else response.run(EagerSend(send, self._offer_chunk))
                    )
                except (Orchestr8Error, ClientGone) as error:
                    failure = error
                nursery.cancel_scope.cancel()
        if relayed and scope.cancelled_caught:
            failure = ClientGone()
        if isinstance(failure, Orchestr8Error) and self._http.our_state is h11.SEND_RESPONSE:
            await self._write(error_response(failure))
        elif failure is not None:
            raise ClientGone  # a response that breaks off must not look complete
        else:
            head = self._http.send(start) if start and self._http.our_state is h11.SEND_RESPONSE else b""
            await self._send((head or b"") + (self._http.send(h11.EndOfMessage()) or b""))

    def _offer_chunk(self, data: bytes) -> bytes | None:
        """Implement ``EagerSend.offer`` for a response without a length. h11 keeps no count of chunks."""
        is_chunked = self._http.our_state is h11.SEND_BODY and self._http.their_http_version == b"1.1"
        if not (data and is_chunked and isinstance(self._stream, TlsStream)):
            return data
        try:
            return None if self._stream.send_now(b"%x\r\n%b\r\n" % (len(data), data)) else b""
        except _CONNECTION_ERRORS:
            return b""  # the connection's own task meets the error again

    async def _write_socket(self, head: h11.Request, response: SocketResponse) -> None:
        try:
            await serve_socket(
                head,
                response,
                receive=self._receive,
                send=self._send,
                leftover=self._http.trailing_data[0],
                endless=self._server.until_stopped(),
            )
        except BadRequest as error:
            await self.refuse(error)

    async def _write_raw(self, response: SocketResponse) -> None:
        """Serve a client that speaks SPDY from here on, like ``_write_socket``."""
        headers = [
            ("connection", "Upgrade"),
            ("upgrade", "SPDY/3.1"),
            ("x-stream-protocol-version", response.subprotocol),
        ]
        await self._send(self._http.send(h11.InformationalResponse(status_code=101, headers=headers)) or b"")
        with self._server.until_stopped():
            try:
                await response.run(RawSocket(self._http.trailing_data[0], self._receive, self._send))
            except Orchestr8Error as error:
                get_logger().info("a stream ended with an error", code=error.code, why=error.message)

    # -- bytes ----------------------------------------------------------------------------------------

    async def _receive(self) -> bytes:
        try:
            return bytes(await self._stream.receive_some(_READ_BYTES))
        except _CONNECTION_ERRORS as error:
            raise ClientGone from error

    async def _send(self, data: bytes) -> None:
        try:
            if isinstance(self._stream, TlsStream):
                if self._stream.send_now(data):
                    return
                data = b""  # the stream sends the rest of it first
            with trio.fail_after(limits.HTTP_WRITE_SECONDS):
                await self._stream.send_all(data)
        except _CONNECTION_ERRORS as error:
            raise ClientGone from error

    async def _drain(self) -> None:
        """Read on for a moment: closing with unread bytes would make the client lose the response."""
        with trio.move_on_after(limits.HTTP_CLOSE_SECONDS):
            while await self._receive():
                pass


async def _nothing(send: Send) -> None:
    await send(b"")
