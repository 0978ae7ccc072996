"""Serve one HTTP/2 stream: collect its request, handle it and write the response.

As in HTTP/1.1, a client's reset stops a streaming response but not a handler, which may be in the middle of a write.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from contextlib import suppress

import msgspec
import trio
from h2.errors import ErrorCodes
from h2.exceptions import ProtocolError
from h2.utilities import HeaderValidationFlags, validate_headers

from orchestr8 import limits
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.access.oidc.provider import KeysPending
from orchestr8.master.apiserver.authentication import is_git_webhook
from orchestr8.master.apiserver.messages import (
    AnyResponse,
    ClientCertificate,
    ClientGone,
    EagerSend,
    Headers,
    HttpError,
    Relay,
    RelayedResponse,
    Request,
    Response,
    SocketResponse,
    StreamResponse,
)
from orchestr8.master.apiserver.statuses import error_response
from orchestr8.master.apiserver.transport.connection import ConnectionServer, check_body_size, has_credentials
from orchestr8.master.apiserver.transport.headers import build_request, describe_protocol_error, parse_headers
from orchestr8.master.apiserver.transport.http2.writer import FrameWriter

# Requests are relayed to pods and aggregated servers over HTTP/1.1, so they must be valid there too.
_TOKEN, _TARGET = re.compile(r"[-!#$%&'*+.^_`|~0-9a-zA-Z]+"), re.compile(r"[!-~]+")
_AS_REQUEST = HeaderValidationFlags(is_client=False, is_trailer=False, is_response_header=False, is_push_promise=False)


def parse_request(fields: Iterable[tuple[bytes, bytes]], certificate: ClientCertificate | None, remote: str) -> Request:
    """Return the request of a HEADERS frame, without its body. Raises BadRequest."""
    trimmed = ((name, value.strip(b" \t")) for name, value in fields)  # as over HTTP/1.1
    try:
        headers = parse_headers(validate_headers(trimmed, _AS_REQUEST))
    except ProtocolError as error:
        raise BadRequest(f"invalid HTTP/2 request: {describe_protocol_error(error)}") from error
    method, target = headers.pop(":method", ""), headers.pop(":path", "")
    headers.pop(":scheme", None)
    if ":authority" in headers:
        headers["host"] = headers.pop(":authority")
    if not (_TARGET.fullmatch(target) and all(map(_TOKEN.fullmatch, (method, *headers)))):
        raise BadRequest("invalid HTTP/2 request: the method, the path or a header name is missing or malformed")
    return build_request(method, target, headers, b"", certificate, remote)


class Http2Exchange:
    """One request and its response. The connection calls ``begin``, then ``run`` in a new task."""

    def __init__(
        self, stream_id: int, server: ConnectionServer, writer: FrameWriter, on_authenticated: Callable[[], None]
    ) -> None:
        self._id = stream_id
        self._server = server
        self._writer = writer
        self._on_authenticated = on_authenticated
        self._request: Request | Orchestr8Error
        self._body, self._reserved_bytes = bytearray(), 0
        self._is_webhook, self._size_bytes = False, 0
        self._received: trio.Event | None = None  # None while no body is expected
        self._client_scope = trio.CancelScope()  # covers the response, and is cancelled when the client is gone
        self._head: tuple[int, Headers] | None = None
        self._has_sent_head = False
        self._unsent = memoryview(b"")

    def begin(self, parse: Callable[[], Request], *, has_body: bool) -> None:
        try:
            self._request = request = parse()
            # A webhook's body is read and discarded, because the proxy loses a response that interrupts an upload.
            self._is_webhook = is_git_webhook(request)
            if has_body and (self._is_webhook or self._accepts_body(request)):
                check_body_size(int(request.headers.get("content-length", "0").partition(",")[0]), self._is_webhook)
                self._received = trio.Event()
                if request.headers.get("expect", "").lower() == "100-continue":
                    self._writer.queue_head(self._id, 100, ())
        except Orchestr8Error as error:
            self._request = error

    def _accepts_body(self, request: Request) -> bool:
        # The handler waits for the keys. Until then, ``reserve`` accepts only a body too small to be charged.
        with suppress(KeysPending):
            if self._server.check_before_body(request):
                return False
            self._on_authenticated()
        return True

    def add_body(self, data: bytes) -> None:
        if self._received is None:
            return
        try:
            self._size_bytes += len(data)
            check_body_size(self._size_bytes, self._is_webhook)
            if self._is_webhook:
                return
            self._server.reserve(len(data))
        except Orchestr8Error as error:
            self.end_body(error)
        else:
            self._reserved_bytes += len(data)
            self._body += data

    def end_body(self, error: Orchestr8Error | None = None) -> None:
        if self._received is not None and isinstance(self._request, Request):
            self._request = error or msgspec.structs.replace(self._request, body=bytes(self._body))
            self._body.clear()
            self._received.set()
            self._received = None

    def abort(self) -> None:
        """Stop, because the client has reset the stream or disconnected."""
        self._client_scope.cancel()
        self.end_body(BadRequest("the body is incomplete"))

    async def run(self) -> None:
        code = ErrorCodes.INTERNAL_ERROR  # an interrupted response must not look complete
        try:
            response = await self._handle()
            assert not isinstance(response, SocketResponse)  # parse_request rejects the Upgrade header
            if not isinstance(response, RelayedResponse):
                self._release_body()
            with self._client_scope:
                await (self._write(response) if isinstance(response, Response) else self._write_stream(response))
                code = ErrorCodes.NO_ERROR  # only sent if the client is still sending a body
        except ClientGone:
            pass
        finally:
            self._release_body()
            self._writer.reset(self._id, code)

    async def _handle(self) -> AnyResponse:
        if self._received is not None:
            with trio.move_on_after(limits.HTTP_BODY_SECONDS):
                await self._received.wait()
            self.end_body(HttpError(408, "Timeout", "the request did not arrive in time"))
        if not isinstance(request := self._request, Request):
            return error_response(request)
        response = await self._server.handler(request)
        if has_credentials(request) and not (isinstance(response, Response) and response.status == 401):
            self._on_authenticated()
        self._request = msgspec.structs.replace(request, body=b"")
        return response

    def _release_body(self) -> None:
        self._server.release(self._reserved_bytes)
        self._reserved_bytes = 0

    @property
    def _is_head_request(self) -> bool:
        return isinstance(self._request, Request) and self._request.method == "HEAD"

    async def _write(self, response: Response) -> None:
        length = ("content-length", str(len(response.body)))
        self._head = response.status, (("content-type", response.content_type), length, *response.headers)
        await self._send(b"" if self._is_head_request else response.body, end=True)

    async def _write_stream(self, response: StreamResponse | RelayedResponse) -> None:
        """When the server stops, a ``StreamResponse`` ends normally, and a relayed response is aborted."""
        try:
            if isinstance(response, RelayedResponse):
                await self._relay(response)
            else:
                self._head = response.status, (("content-type", response.content_type), *response.headers)
                if not self._is_head_request:
                    with self._server.until_stopped():
                        await response.run(EagerSend(self._send, self._offer))
        except Orchestr8Error as error:
            if self._has_sent_head:
                raise ClientGone from error
            await self._write(error_response(error))
            return
        with self._server.until_stopped(limits.HTTP_CLOSE_SECONDS) as scope:
            await self._send(b"", end=True)
        if scope.cancelled_caught:
            raise ClientGone

    async def _relay(self, response: RelayedResponse) -> None:
        async def begin(status: int, headers: Headers) -> None:
            self._head = status, (*headers, *response.headers)
            await self._send(b"")

        with self._server.until_stopped(limits.HTTP_CLOSE_SECONDS) as scope:
            await response.run(Relay(begin, self._send))
        if scope.cancelled_caught:
            raise ClientGone

    async def _send(self, data: bytes, *, end: bool = False) -> None:
        """Send data. If this is cancelled, the next call sends the remainder first, so no watch event is truncated."""
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._head is not None:
            self._writer.queue_head(self._id, *self._head)
            self._head, self._has_sent_head = None, True
        self._unsent = memoryview(bytes(self._unsent) + data)
        deadline = trio.current_time() + limits.HTTP_WRITE_SECONDS
        while True:
            size_bytes = len(self._unsent)
            self._unsent = self._writer.write(self._id, self._unsent, end=end)
            if not self._unsent:
                return
            with trio.move_on_at(deadline) as scope:
                if len(self._unsent) < size_bytes:
                    await trio.lowlevel.checkpoint()
                else:
                    await self._writer.wait_for_room()
            if scope.cancelled_caught:
                raise ClientGone

    def _offer(self, data: bytes) -> bytes | None:
        """Implement ``EagerSend.offer``."""
        if not self._has_sent_head or self._unsent:
            return data
        if self._writer.write_one_frame(self._id, data):
            return None
        try:
            self._unsent = self._writer.write(self._id, memoryview(data))
        except ClientGone:
            return data  # the stream's own task gets the error
        return b"" if self._unsent else None
