"""Minimal sans-I/O gRPC client over HTTP/2 (RFC 9113, RFC 7541), with concurrent unary calls and streams.

A Python gRPC library uses more CPU per call than etcd does. This client costs about as much as the client for the
masters' own protocol, which keeps the comparison fair. Each method's headers are sent once and then referenced by their
index in the HPACK dynamic table. The table for responses is disabled, so trailers are always the same bytes and need no
decoding. A rejected call is detected because it ends without data.
"""

from __future__ import annotations

from collections import deque

_HEAD = 9
_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
_ACK = _END_STREAM = 1
_END_HEADERS = 4
_WINDOW_BYTES = 2**31 - 1
_FIRST_WINDOW_BYTES = 65_535
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_STATIC_NAMES, _INDEXED = 61, 0x80


class Http2Failed(OSError):
    """The server rejected a call or closed the connection."""


class Http2:
    """Client connection state. Outgoing bytes collect in ``out``; ``receive`` returns (stream, message) pairs."""

    def __init__(self, authority: str, scheme: str) -> None:
        self._scheme = b"\x87" if scheme == "https" else b"\x86"
        self._common = ((b"\x41", authority), (b"\x5f", "application/grpc"), (b"\x40\x02te", "trailers"))
        self._table: list[str] = []  # contents of the server's dynamic table, oldest first
        self._next_stream = 1
        self._window = _FIRST_WINDOW_BYTES
        self._blocked: deque[tuple[int, bytes, bool]] = deque()  # data waiting for flow control window
        self._unacknowledged = 0
        self._buffer = bytearray()
        self._parts: dict[int, bytearray] = {}  # partial responses of pending calls
        self._open: set[int] = set()  # streaming calls
        self.out = bytearray(_PREFACE)
        self.out += _frame(_SETTINGS, 0, 0, b"".join(_setting(k, v) for k, v in ((1, 0), (2, 0), (4, _WINDOW_BYTES))))
        self._grant(_WINDOW_BYTES - _FIRST_WINDOW_BYTES)

    def call(self, method: str, message: bytes, *, last: bool = True) -> int:
        """Start a call with its first message. If ``last`` is False, keep our side of the stream open."""
        stream, self._next_stream = self._next_stream, self._next_stream + 2
        self._parts[stream] = bytearray()
        if not last:
            self._open.add(stream)
        self.out += _frame(_HEADERS, _END_HEADERS, stream, self._block(method))
        self.send(stream, message, last=last)
        return stream

    def send(self, stream: int, message: bytes, *, last: bool = False) -> None:
        data = b"\0" + len(message).to_bytes(4, "big") + message
        if self._blocked or len(data) > self._window:
            self._blocked.append((stream, data, last))
        else:
            self._put(stream, data, last)

    def receive(self, data: bytes) -> list[tuple[int, bytes]]:
        """Parse incoming data and return the complete messages. Raise Http2Failed on an error."""
        buffer = self._buffer
        buffer += data
        messages: list[tuple[int, bytes]] = []
        at, end = 0, len(buffer)
        while end - at >= _HEAD:
            size = int.from_bytes(buffer[at : at + 3], "big")
            if end - at - _HEAD < size:
                break
            kind, flags = buffer[at + 3], buffer[at + 4]
            stream = int.from_bytes(buffer[at + 5 : at + 9], "big")
            self._on_frame(kind, flags, stream, bytes(buffer[at + _HEAD : at + _HEAD + size]), messages)
            at += _HEAD + size
        del buffer[:at]
        return messages

    def _on_frame(self, kind: int, flags: int, stream: int, body: bytes, messages: list[tuple[int, bytes]]) -> None:
        if kind == _DATA:
            self._on_data(stream, body, messages)
        elif kind == _HEADERS:
            if flags & _END_STREAM and self._parts.pop(stream, None) is not None:
                raise Http2Failed(f"a call ended without an answer: trailers {body!r}")
        elif kind == _SETTINGS:
            if not flags & _ACK:
                self.out += _frame(_SETTINGS, _ACK, 0, b"")
        elif kind == _PING:
            if not flags & _ACK:
                self.out += _frame(_PING, _ACK, 0, body)
        elif kind == _WINDOW_UPDATE:
            if stream == 0:
                self._window += int.from_bytes(body, "big")
                while self._blocked and len(self._blocked[0][1]) <= self._window:
                    self._put(*self._blocked.popleft())
        elif kind in (_RST_STREAM, _GOAWAY):
            raise Http2Failed(f"the server ended {'a call' if kind == _RST_STREAM else 'the connection'}: {body!r}")

    def _on_data(self, stream: int, body: bytes, messages: list[tuple[int, bytes]]) -> None:
        self._unacknowledged += len(body)
        if self._unacknowledged > _WINDOW_BYTES // 2:
            self._grant(self._unacknowledged)
            self._unacknowledged = 0
        part = self._parts.get(stream)
        if part is None:
            return
        part += body
        while len(part) >= 5 and len(part) >= 5 + (size := int.from_bytes(part[1:5], "big")):
            messages.append((stream, bytes(part[5 : 5 + size])))
            del part[: 5 + size]
            if stream not in self._open:
                del self._parts[stream]  # a unary call has one response, so its trailers can be ignored
                return

    def _put(self, stream: int, data: bytes, last: bool) -> None:
        self._window -= len(data)
        self.out += _frame(_DATA, _END_STREAM if last else 0, stream, data)

    def _grant(self, size_bytes: int) -> None:
        self.out += _frame(_WINDOW_UPDATE, 0, 0, size_bytes.to_bytes(4, "big"))

    def _block(self, method: str) -> bytes:
        fields = ((b"\x44", method), *self._common)
        return b"\x83" + self._scheme + b"".join(self._field(name, value) for name, value in fields)

    def _field(self, name: bytes, value: str) -> bytes:
        """Encode a header as an index into the dynamic table, or as a literal that is added to the table."""
        if value in self._table:
            return bytes([_INDEXED | (_STATIC_NAMES + len(self._table) - self._table.index(value))])
        self._table.append(value)
        return name + bytes([len(value)]) + value.encode()


def _frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
    return len(body).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + body


def _setting(name: int, value: int) -> bytes:
    return name.to_bytes(2, "big") + value.to_bytes(4, "big")
