"""Define the requests and responses of the API server as plain values, independent of any socket.

The transport (transport/) builds a ``Request`` from what a client sent and writes the response; the simulation and unit
tests use these values directly. A ``Request`` is complete: its body has been read, and its size has been checked.
"""

from __future__ import annotations

import urllib.parse
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, Protocol, TypeVar

import msgspec

from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.rpc.service import PeerCertificate

Headers = tuple[tuple[str, str], ...]
Send = Callable[[bytes], Awaitable[None]]

BodyType = TypeVar("BodyType")

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
VALUE_SEPARATOR = "\n"  # joins the values of a repeated Impersonate- header, which may contain commas


class ClientGone(Exception):
    """Stop writing: the client closed its connection or did not read in time."""


class HttpError(Orchestr8Error):
    """Refuse a request with a status that only HTTP has, such as 405 or 415.

    ``reason`` is a Kubernetes StatusReason.
    """

    code = "Refusal"

    def __init__(self, status: int, reason: str, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.reason = reason


ClientCertificate = PeerCertificate


class Identity(msgspec.Struct, frozen=True):
    """Identify who sent a request.

    ``groups`` contains system:authenticated once the request is authenticated; ``extra`` has further attributes.
    """

    user: str
    groups: tuple[str, ...] = ()
    uid: str = ""
    extra: Mapping[str, tuple[str, ...]] = {}


NOBODY = Identity("")


class Query:
    """Hold the decoded query parameters in their order; ``raw`` is the query string as it was sent.

    The methods raise BadRequest for a value that cannot be read.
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
            raise BadRequest(f"the query string cannot be read: {error}") from error
        return cls(tuple(pairs), text)

    def __iter__(self) -> Iterator[tuple[str, str]]:
        return iter(self._pairs)

    def text(self, name: str, default: str = "") -> str:
        return self._first.get(name, default)

    def values(self, name: str) -> tuple[str, ...]:
        return tuple(value for key, value in self._pairs if key == name) if name in self._first else ()

    def flag(self, name: str, default: bool = False) -> bool:
        """Parse a boolean as Go does: present without a value, "1" and "true" are true."""
        value = self._first.get(name)
        if value is None:
            return default
        if value.lower() in ("", "1", "t", "true"):
            return True
        if value.lower() in ("0", "f", "false"):
            return False
        raise BadRequest(f"{name}={value}: give true or false")

    def number(self, name: str) -> int | None:
        """Parse a whole number that is not negative; None when it is absent or empty."""
        value = self.text(name)
        if not value:
            return None
        if not value.isascii() or not value.isdecimal() or len(value) > 18:
            raise BadRequest(f"{name}={value}: give a whole number that is not negative")
        return int(value)


_NO_QUERY = Query()


class Request(msgspec.Struct, frozen=True):
    """Hold one HTTP request.

    ``path`` is decoded and has no query; the names of ``headers`` are in lower case. ``upgrade`` asks for a WebSocket,
    ``spdy`` for SPDY/3.1, as older versions of kubectl do. The handler fills in ``identity``.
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

    def json(self, shape: type[BodyType]) -> BodyType:
        """Decode a body that is not a Kubernetes object; an empty one counts as ``{}``. Raises BadRequest."""
        try:
            return msgspec.json.decode(self.body or b"{}", type=shape)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise BadRequest(f"the body cannot be read: {error}") from error

    @property
    def subprotocols(self) -> tuple[str, ...]:
        offered = self.headers.get("x-stream-protocol-version" if self.spdy else "sec-websocket-protocol", "")
        return tuple(part.strip() for part in offered.split(",") if part.strip())


class Response(msgspec.Struct, frozen=True):
    """Hold a complete response."""

    status: int = 200
    body: bytes = b""
    content_type: str = JSON
    headers: Headers = ()


def json_response(value: Any) -> Response:
    return Response(body=msgspec.json.encode(value))


class EagerSend(msgspec.Struct, frozen=True):
    """Send the parts of a stream, and let any task try that without waiting, between two calls.

    ``offer`` returns None when everything has left. Otherwise the next call must be with what it returns, even b"".
    """

    send: Send
    offer: Callable[[bytes], bytes | None]

    def __call__(self, data: bytes) -> Awaitable[None]:
        return self.send(data)


class StreamResponse(msgspec.Struct, frozen=True):
    """Hold a response whose length is not known.

    ``run`` writes it, and is cancelled when the client disconnects or the server stops.
    """

    run: Callable[[Send], Awaitable[None]]
    status: int = 200
    content_type: str = JSON
    headers: Headers = ()


class Relay(msgspec.Struct, frozen=True):
    """Write the response of another server: ``begin`` takes its status and headers once, ``send`` its body.

    ``switch`` takes the headers of a 101 instead, and returns the client's connection as plain bytes.
    """

    begin: Callable[[int, Headers], Awaitable[None]]
    send: Send
    switch: Callable[[Headers], Awaitable[ClientSocket]] | None = None


class RelayedResponse(msgspec.Struct, frozen=True):
    """Hold a response that another server gives, which must not look complete when it breaks off.

    ``run`` is like that of a ``StreamResponse``. ``headers`` are added to the server's own. ``status`` is what the
    audit log says: the request was passed on.
    """

    run: Callable[[Relay], Awaitable[None]]
    headers: Headers = ()
    status: int = 200


class ClientSocket(Protocol):
    """Exchange the messages of one WebSocket."""

    async def receive(self) -> bytes | None:
        """Return the next message, at most ``HTTP_SOCKET_MESSAGE_BYTES`` long, or None when the client has closed."""
        ...

    async def send(self, message: bytes) -> None: ...


class SocketResponse(msgspec.Struct, frozen=True):
    """Hold a WebSocket that stays open until ``run`` returns.

    For a request that asked for SPDY, ``run`` gets plain bytes in pieces as they arrive. ``report_end`` tells the
    client why ``run`` was cancelled, if the protocol has a message for that.
    """

    run: Callable[[ClientSocket], Awaitable[None]]
    subprotocol: str
    report_end: Callable[[Orchestr8Error], Awaitable[None]] | None = None


AnyResponse = Response | StreamResponse | RelayedResponse | SocketResponse
Handler = Callable[[Request], Awaitable[AnyResponse]]
BeforeBodyCheck = Callable[[Request], bool]  # True: the body is read and dropped
