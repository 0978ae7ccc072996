"""Transport-independent request and response types of the API server.

The transport (transport/) builds a ``Request`` from the client's data and writes the response. Simulations and unit
tests use these types directly. A ``Request`` is complete: its body has been read and checked against the size limit.
"""

from __future__ import annotations

import urllib.parse
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, Protocol, TypeVar

import msgspec

from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.rpc.service import PeerCertificate

Headers = tuple[tuple[str, str], ...]
Send = Callable[[bytes], Awaitable[None]]

BodyType = TypeVar("BodyType")

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
VALUE_SEPARATOR = "\n"  # joins repeated Impersonate- headers, whose values may contain commas


class ClientGone(Exception):
    """The client closed the connection or did not read in time, so writing must stop."""


class HttpError(Orchestr8Error):
    """An error with an HTTP-specific status, such as 405 or 415.

    ``reason`` is a Kubernetes StatusReason.
    """

    code = "Refusal"

    def __init__(self, status: int, reason: str, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.reason = reason


def too_large(message: str) -> HttpError:
    return HttpError(413, "RequestEntityTooLarge", message)


ClientCertificate = PeerCertificate


NOBODY = Identity("")


class Query:
    """Decoded query parameters, in order. ``raw`` is the original query string.

    The methods raise BadRequest for an invalid value.
    """

    __slots__ = ("_first", "_pairs", "raw")

    def __init__(self, pairs: tuple[tuple[str, str], ...] = (), raw: str = "") -> None:
        self._pairs = pairs
        self._first = dict(reversed(pairs))
        self.raw = raw

    @classmethod
    def parse(cls, text: str) -> Query:
        if not text:
            return _NO_QUERY
        try:
            pairs = urllib.parse.parse_qsl(text, keep_blank_values=True, errors="strict", max_num_fields=256)
        except ValueError as error:
            raise BadRequest(f"invalid query string: {error}") from error
        return cls(tuple(pairs), text)

    def __iter__(self) -> Iterator[tuple[str, str]]:
        return iter(self._pairs)

    def text(self, name: str, default: str = "") -> str:
        return self._first.get(name, default)

    def values(self, name: str) -> tuple[str, ...]:
        return tuple(value for key, value in self._pairs if key == name) if name in self._first else ()

    def flag(self, name: str, default: bool = False) -> bool:
        """Parse a boolean as Go does: an empty value, "1", "t" and "true" are true."""
        value = self._first.get(name)
        if value is None:
            return default
        if value.lower() in ("", "1", "t", "true"):
            return True
        if value.lower() in ("0", "f", "false"):
            return False
        raise BadRequest(f"{name}={value}: must be true or false")

    def number(self, name: str) -> int | None:
        """Parse a non-negative integer. Return None if it is absent or empty."""
        value = self.text(name)
        if not value:
            return None
        if not value.isascii() or not value.isdecimal() or len(value) > 18:
            raise BadRequest(f"{name}={value}: must be a non-negative integer")
        return int(value)


_NO_QUERY = Query()


class Request(msgspec.Struct, frozen=True):
    """One HTTP request.

    ``path`` is decoded and excludes the query. Header names are in lower case. ``upgrade`` means that the client
    requests a WebSocket, and ``spdy`` that it requests SPDY/3.1, as older versions of kubectl do. The handler fills in
    ``identity``. If ``withheld_body`` is set, ``body`` is empty and only ``json`` can read it (see own_routes.py).
    ``identity_extra`` is added to the identity of a request that a route sends for its caller.
    """

    method: str
    path: str
    query: Query = _NO_QUERY
    headers: Mapping[str, str] = {}
    body: bytes = b""
    certificate: ClientCertificate | None = None
    remote: str = ""
    upgrade: bool = False
    spdy: bool = False
    identity: Identity = NOBODY
    withheld_body: Callable[[], bytes] | None = None
    identity_extra: Mapping[str, tuple[str, ...]] = {}

    def json(self, shape: type[BodyType]) -> BodyType:
        """Decode a body that is not a Kubernetes object. An empty body counts as ``{}``. Raises BadRequest."""
        body = self.body if self.withheld_body is None else self.withheld_body()
        try:
            return msgspec.json.decode(body or b"{}", type=shape)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise BadRequest(f"invalid request body: {error}") from error

    @property
    def subprotocols(self) -> tuple[str, ...]:
        offered = self.headers.get("x-stream-protocol-version" if self.spdy else "sec-websocket-protocol", "")
        return tuple(part.strip() for part in offered.split(",") if part.strip())


class Response(msgspec.Struct, frozen=True):
    """A complete response."""

    status: int = 200
    body: bytes = b""
    content_type: str = JSON
    headers: Headers = ()


def json_response(value: Any) -> Response:
    return Response(body=msgspec.json.encode(value))


class EagerSend(msgspec.Struct, frozen=True):
    """A stream's send function, plus ``offer``, a non-blocking send that any task may use between two calls.

    ``offer`` returns None if all data was sent. Otherwise the next call must send the remainder that it returns, even
    if that is b"".
    """

    send: Send
    offer: Callable[[bytes], bytes | None]

    def __call__(self, data: bytes) -> Awaitable[None]:
        return self.send(data)


class StreamResponse(msgspec.Struct, frozen=True):
    """A response of unknown length.

    ``run`` writes the body, and is cancelled when the client disconnects or the server stops.
    """

    run: Callable[[Send], Awaitable[None]]
    status: int = 200
    content_type: str = JSON
    headers: Headers = ()


class Relay(msgspec.Struct, frozen=True):
    """Writer for another server's response. Call ``begin`` once with the status and headers, then ``send``.

    For a 101 response, call ``switch`` with the headers instead; it returns the client's connection as a byte stream.
    """

    begin: Callable[[int, Headers], Awaitable[None]]
    send: Send
    switch: Callable[[Headers], Awaitable[ClientSocket]] | None = None


class RelayedResponse(msgspec.Struct, frozen=True):
    """A response relayed from another server. If it is interrupted, it must not appear complete to the client.

    ``run`` works as in ``StreamResponse``. ``headers`` are added to the other server's headers. ``status`` is only used
    for the audit log, where it means that the request was forwarded.
    """

    run: Callable[[Relay], Awaitable[None]]
    headers: Headers = ()
    status: int = 200


class ClientSocket(Protocol):
    """The server's end of a WebSocket."""

    async def receive(self) -> bytes | None:
        """Return the next message (at most ``HTTP_SOCKET_MESSAGE_BYTES``), or None if the client has closed."""
        ...

    async def send(self, message: bytes) -> None: ...


class SocketResponse(msgspec.Struct, frozen=True):
    """A WebSocket that stays open until ``run`` returns.

    For a SPDY request, ``run`` receives raw chunks of bytes as they arrive. ``report_end`` sends the client the reason
    why ``run`` was cancelled, if the protocol supports that. With ``text``, messages are sent as text frames.
    """

    run: Callable[[ClientSocket], Awaitable[None]]
    subprotocol: str
    report_end: Callable[[Orchestr8Error], Awaitable[None]] | None = None
    text: bool = False


AnyResponse = Response | StreamResponse | RelayedResponse | SocketResponse
Handler = Callable[[Request], Awaitable[AnyResponse]]
BeforeBodyCheck = Callable[[Request], bool]  # True: read and discard the body
