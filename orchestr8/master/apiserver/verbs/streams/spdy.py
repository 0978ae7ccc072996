"""Sans-I/O parser and encoder for SPDY/3.1, as kubectl uses it for port-forward. Pure.

Only the server's needs are covered. Client streams have odd ids and start with a header block, and each side closes its
half of a stream with a flag on a frame. kubectl's library has no flow control, so WINDOW_UPDATE is ignored and
backpressure is applied by not reading. Data is returned in chunks as it arrives, regardless of the frame length.

Source: the SPDY Protocol 3.1 draft, sections 2.2 to 2.6.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator, Mapping

import msgspec

from orchestr8.errors import RemoteProtocolError

PROTOCOL_ERROR, REFUSED_STREAM, CANCEL = 1, 3, 5  # status codes of RST_STREAM
DATA_CHUNK_BYTES = 16 * 1024

_FIN = 0x01
_SYN_STREAM, _SYN_REPLY, _RST_STREAM, _SETTINGS, _PING, _GOAWAY, _HEADERS, _WINDOW_UPDATE = 1, 2, 3, 4, 6, 7, 8, 9
_VERSION = 3
_CONTROL_BYTES_MAX = 64 * 1024
_HEADER_BYTES_MAX = 64 * 1024  # limit on a decompressed header block
_HEADERS_MAX = 64


class SynStream(msgspec.Struct, frozen=True):
    """The client opened a stream. Header names are in lower case."""

    stream: int
    headers: Mapping[str, str]
    last: bool = False


class Data(msgspec.Struct, frozen=True):
    """Data on a stream. ``last`` closes the client's half."""

    stream: int
    data: bytes
    last: bool = False


class Reset(msgspec.Struct, frozen=True):
    """The client aborted a stream."""

    stream: int


class Ping(msgspec.Struct, frozen=True):
    number: int


class GoneAway(msgspec.Struct, frozen=True):
    """The client will not open any more streams."""


Event = SynStream | Data | Reset | Ping | GoneAway


class SpdyReader:
    """Parser for one connection. Raises RemoteProtocolError on invalid input."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._headers = zlib.decompressobj(zdict=DICTIONARY)
        self._stream = 0  # stream of the current data frame
        self._remaining = 0
        self._last = False

    def feed(self, data: bytes) -> list[Event]:
        """Return the events in the bytes received so far."""
        self._buffer += data
        return list(self._events())

    def _events(self) -> Iterator[Event]:
        while True:
            if self._remaining:
                if not self._buffer:
                    return
                chunk = bytes(self._buffer[: min(self._remaining, DATA_CHUNK_BYTES)])
                del self._buffer[: len(chunk)]
                self._remaining -= len(chunk)
                yield Data(self._stream, chunk, last=self._last and not self._remaining)
                continue
            if len(self._buffer) < 8:
                return
            first, second = struct.unpack(">II", self._buffer[:8])
            flags, length = second >> 24, second & 0xFFFFFF
            if not first & 0x80000000:
                del self._buffer[:8]
                self._stream, self._remaining, self._last = first, length, bool(flags & _FIN)
                if not length:
                    yield Data(first, b"", last=self._last)
                continue
            if first >> 16 & 0x7FFF != _VERSION:
                raise RemoteProtocolError(f"SPDY version {first >> 16 & 0x7FFF} is not supported, only 3")
            if length > _CONTROL_BYTES_MAX:
                raise RemoteProtocolError(f"a control frame of {length} bytes is too long")
            if len(self._buffer) < 8 + length:
                return
            body = bytes(self._buffer[8 : 8 + length])
            del self._buffer[: 8 + length]
            yield from self._control(first & 0xFFFF, flags, body)

    def _control(self, kind: int, flags: int, body: bytes) -> Iterator[Event]:
        try:
            if kind == _SYN_STREAM:
                stream = struct.unpack(">I", body[:4])[0] & 0x7FFFFFFF
                yield SynStream(stream, self._decompress_headers(body[10:]), last=bool(flags & _FIN))
            elif kind == _HEADERS:  # must be decompressed even if unused: all blocks share one zlib state
                stream = struct.unpack(">I", body[:4])[0] & 0x7FFFFFFF
                self._decompress_headers(body[4:])
                if flags & _FIN:
                    yield Data(stream, b"", last=True)
            elif kind == _RST_STREAM:
                yield Reset(struct.unpack(">I", body[:4])[0] & 0x7FFFFFFF)
            elif kind == _PING:
                yield Ping(struct.unpack(">I", body[:4])[0])
            elif kind == _GOAWAY:
                yield GoneAway()
            elif kind not in (_SYN_REPLY, _SETTINGS, _WINDOW_UPDATE):
                raise RemoteProtocolError(f"unknown SPDY frame type {kind}")
        except struct.error as error:
            raise RemoteProtocolError(f"a SPDY frame of type {kind} is truncated") from error

    def _decompress_headers(self, block: bytes) -> dict[str, str]:
        try:
            decompressed = self._headers.decompress(block, _HEADER_BYTES_MAX)
        except zlib.error as error:
            raise RemoteProtocolError(f"a header block is not compressed as SPDY requires: {error}") from error
        if self._headers.unconsumed_tail:
            raise RemoteProtocolError(f"a header block has more than {_HEADER_BYTES_MAX} bytes")
        count, position = struct.unpack(">I", decompressed[:4])[0], 4
        if count > _HEADERS_MAX:
            raise RemoteProtocolError(f"too many headers: {count}")
        texts = []
        for _ in range(2 * count):
            length = struct.unpack(">I", decompressed[position : position + 4])[0]
            if position + 4 + length > len(decompressed):
                raise RemoteProtocolError("a header block is truncated")
            texts.append(decompressed[position + 4 : position + 4 + length].decode(errors="replace"))
            position += 4 + length
        return {name.lower(): value for name, value in zip(texts[::2], texts[1::2], strict=True)}


class SpdyWriter:
    """Encoder for one connection. Frames with headers must be sent in the order in which they were encoded."""

    def __init__(self) -> None:
        self._headers = zlib.compressobj(zdict=DICTIONARY)

    def reply(self, stream: int, headers: Mapping[str, str] = {}) -> bytes:
        """Accept a stream that the client has opened."""
        return self._control(_SYN_REPLY, struct.pack(">I", stream) + self._compress_headers(headers))

    def open(self, stream: int, headers: Mapping[str, str]) -> bytes:
        """Open a stream, as a client does."""
        return self._control(_SYN_STREAM, struct.pack(">IIH", stream, 0, 0) + self._compress_headers(headers))

    def data(self, stream: int, data: bytes, *, last: bool = False) -> bytes:
        return struct.pack(">II", stream, (_FIN << 24 if last else 0) | len(data)) + data

    def reset(self, stream: int, status: int) -> bytes:
        return self._control(_RST_STREAM, struct.pack(">II", stream, status))

    def ping(self, number: int) -> bytes:
        return self._control(_PING, struct.pack(">I", number))

    def _control(self, kind: int, body: bytes) -> bytes:
        return struct.pack(">HHI", 0x8000 | _VERSION, kind, len(body)) + body

    def _compress_headers(self, headers: Mapping[str, str]) -> bytes:
        block = struct.pack(">I", len(headers))
        for pair in headers.items():
            for text in pair:
                block += struct.pack(">I", len(text.encode())) + text.encode()
        return self._headers.compress(block) + self._headers.flush(zlib.Z_SYNC_FLUSH)


def _dictionary() -> bytes:
    """Return the preset zlib dictionary (section 2.6.10.1): length-prefixed words, followed by phrases."""
    words = [
        "options",
        "head",
        "post",
        "put",
        "delete",
        "trace",
        "accept",
        "accept-charset",
        "accept-encoding",
        "accept-language",
        "accept-ranges",
        "age",
        "allow",
        "authorization",
        "cache-control",
        "connection",
        "content-base",
        "content-encoding",
        "content-language",
        "content-length",
        "content-location",
        "content-md5",
        "content-range",
        "content-type",
        "date",
        "etag",
        "expect",
        "expires",
        "from",
        "host",
        "if-match",
        "if-modified-since",
        "if-none-match",
        "if-range",
        "if-unmodified-since",
        "last-modified",
        "location",
        "max-forwards",
        "pragma",
        "proxy-authenticate",
        "proxy-authorization",
        "range",
        "referer",
        "retry-after",
        "server",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
        "user-agent",
        "vary",
        "via",
        "warning",
        "www-authenticate",
        "method",
        "get",
        "status",
        "200_OK",
        "version",
        "HTTP/1.1",
        "url",
        "public",
        "set-cookie",
        "keep-alive",
        "origin",
    ]
    numbers = (
        "100 101 201 202 205 206 300 302 303 304 305 306 307 402 405 406 407 408 409 410 411 412 413 414 415 416 417 "
    )
    numbers += "502 504 505"
    phrases = (
        "203 Non-Authoritative Information,204 No Content,301 Moved Permanently,400 Bad Request,401 Unauthorized,"
        "403 Forbidden,404 Not Found,500 Internal Server Error,501 Not Implemented,503 Service Unavailable"
    )
    dates = "Jan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMT"
    types = (
        "chunked,text/html,image/png,image/jpg,image/gif,application/xml,application/xhtml+xml,text/plain,"
        "text/javascript,publicprivatemax-age=gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0."
    )
    counted_words = b"".join(struct.pack(">I", len(word)) + word.replace("_", " ").encode() for word in words)
    return counted_words + (numbers.replace(" ", "") + phrases.replace(",", "") + dates + types).encode()


DICTIONARY = _dictionary()
