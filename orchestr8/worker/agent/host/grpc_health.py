"""A minimal HTTP/2 client for the one gRPC call that probes need, grpc.health.v1.Health/Check.

Only ``check`` does I/O. The whole request is known in advance, and the response message contains the whole result, so
response headers are skipped and no HPACK decoder is needed. Unlike the client in worker/grpc/, this one does not
load h2 or set up its state machines for every probe.

Sources: RFC 9113 (HTTP/2) sections 3.4, 4.1, 6; RFC 7541 (HPACK) section 6 and its static table; gRPC over HTTP/2; the
gRPC health checking protocol.
"""

from __future__ import annotations

import struct

import msgspec
import trio

from orchestr8.util.protobuf_wire import delimited, varint

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_PATH = b"/grpc.health.v1.Health/Check"
_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _GOAWAY = 0, 1, 3, 4, 6, 7
_END_STREAM, _ACK, _END_HEADERS, _PADDED = 0x1, 0x1, 0x4, 0x8
_STREAM = 1
_FRAME_BYTES_MAX = 16_384  # HTTP/2's default maximum frame size
_MESSAGE_BYTES_MAX = 1024  # a HealthCheckResponse is only a few bytes
_SERVING = 1
_STATUS_NAMES = {0: "UNKNOWN", 1: "SERVING", 2: "NOT_SERVING", 3: "SERVICE_UNKNOWN"}


class BadGrpcResponse(Exception):
    """Raised when the server does not speak gRPC or aborts the call."""


class HealthResult(msgspec.Struct, frozen=True):
    """The result of parsing one chunk of the response.

    ``reply`` holds bytes to send back, and ``done`` is whether the response is complete. ``problem`` is why the check
    failed, or "".
    """

    reply: bytes = b""
    done: bool = False
    problem: str = ""


async def check(stream: trio.abc.Stream, authority: str, service: str) -> str:
    """Check the health of ``service``. Return why it is not serving, or "". Raises BadGrpcResponse and stream
    errors.
    """
    await stream.send_all(request(authority, service))
    response = HealthResponse()
    while not (outcome := response.feed(bytes(await stream.receive_some()))).done:
        if outcome.reply:
            await stream.send_all(outcome.reply)
    return outcome.problem


def request(authority: str, service: str) -> bytes:
    """Return the connection preface and the request for ``service``, or for the whole server if it is empty."""
    name = service.encode()
    message = delimited(1, name) if name else b""
    headers = (
        b"\x83\x86"  # :method POST, :scheme http
        + b"\x04"
        + _hpack_string(_PATH)
        + b"\x01"
        + _hpack_string(authority.encode())
        + b"\x0f\x10"  # content-type
        + _hpack_string(b"application/grpc")
        + b"\x00"
        + _hpack_string(b"te")
        + _hpack_string(b"trailers")
    )
    body = b"\x00" + struct.pack(">I", len(message)) + message
    return (
        _PREFACE
        + _frame(_SETTINGS, 0, 0, b"")
        + _frame(_HEADERS, _END_HEADERS, _STREAM, headers)
        + _frame(_DATA, _END_STREAM, _STREAM, body)
    )


class HealthResponse:
    """Incremental parser for the server's response."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._message = bytearray()

    def feed(self, data: bytes) -> HealthResult:
        """Parse a chunk of the response. Empty data means that the server closed the connection. Raises
        BadGrpcResponse.
        """
        if not data:
            raise BadGrpcResponse("the server closed the connection")
        self._buffer += data
        reply = b""
        while len(self._buffer) >= 9:
            size, kind, flags = int.from_bytes(self._buffer[:3], "big"), self._buffer[3], self._buffer[4]
            if size > _FRAME_BYTES_MAX:
                raise BadGrpcResponse("the response is not HTTP/2")
            if len(self._buffer) < 9 + size:
                break
            payload = bytes(self._buffer[9 : 9 + size])
            del self._buffer[: 9 + size]
            if kind == _SETTINGS and not flags & _ACK:
                reply += _frame(_SETTINGS, _ACK, 0, b"")
            elif kind == _PING and not flags & _ACK:
                reply += _frame(_PING, _ACK, 0, payload)
            elif kind in (_RST_STREAM, _GOAWAY):
                raise BadGrpcResponse("the server aborted the call")
            elif kind == _DATA:
                self._message += payload[1 : len(payload) - payload[0]] if flags & _PADDED and payload else payload
                if len(self._message) > _MESSAGE_BYTES_MAX:
                    raise BadGrpcResponse("the response is too long for a health check")
            if kind in (_DATA, _HEADERS) and (flags & _END_STREAM or self._is_complete()):
                return HealthResult(reply, done=True, problem=self._problem())
        return HealthResult(reply)

    def _is_complete(self) -> bool:
        return len(self._message) >= 5 and len(self._message) >= 5 + int.from_bytes(self._message[1:5], "big")

    def _problem(self) -> str:
        if not self._is_complete():
            return "the server has no health service, or does not know the requested service"
        status = _status(bytes(self._message[5:]))
        return "" if status == _SERVING else f"service unhealthy (responded with {_STATUS_NAMES.get(status, status)!r})"


def _status(message: bytes) -> int:
    """Return field 1 of a HealthCheckResponse. Protobuf omits the value 0."""
    return message[1] if len(message) >= 2 and message[0] == 0x08 else 0


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return struct.pack(">I", len(payload))[1:] + bytes((kind, flags)) + struct.pack(">I", stream) + payload


def _hpack_string(value: bytes) -> bytes:
    """Encode an HPACK string literal of any length without Huffman coding."""
    if len(value) < 127:
        return bytes((len(value),)) + value
    return b"\x7f" + varint(len(value) - 127) + value
