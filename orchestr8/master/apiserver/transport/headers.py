"""Parse HTTP request heads, with h11 or from a per-connection cache, and encode response heads.

Clients send the same headers with every request, apart from the content length. h11 validates them the first time, and
identical bytes on the same connection are not parsed again. Everything else goes through h11: partial requests,
pipelined requests, and requests that close or upgrade the connection.
"""

from __future__ import annotations

import re
import urllib.parse
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import NamedTuple

import h11

from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.messages import VALUE_SEPARATOR, ClientCertificate, Headers, Query, Request, Response

_LINE = re.compile(rb"(GET|POST|PUT|PATCH|DELETE) ([!-~]+) HTTP/1\.1\r\n")
_LENGTH = re.compile(rb"\r\ncontent-length: ?([0-9]{1,7})(?=\r\n[^ \t])", re.IGNORECASE)
# h11 also ends a head at bare line feeds, and requires a second content-length to equal the first.
_AMBIGUOUS = re.compile(rb"(?<!\r)\n|\ncontent-length:", re.IGNORECASE)
# the only WebSocket header that a browser script can set is the protocol list
_SESSION_KEY = re.compile(r"session\.orchestr8\.([\w-]+)")
_QUOTED_INPUT = re.compile(r"""(?:bytearray\(|\bb['"]).*""", re.DOTALL)
_NEVER_CACHED = frozenset({"connection", "expect", "transfer-encoding", "upgrade"})
_MAX_CACHED = 8  # most clients use two or three
_MAX_HEADER_BYTES = 8 * 1024


class CachedHeadersRequest(NamedTuple):
    """A request whose headers were found in the cache. ``target`` is the raw path and query."""

    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes


class HeaderCache:
    """Cache of the parsed headers of one connection."""

    def __init__(self) -> None:
        self._cached: dict[bytes, Mapping[str, str]] = {}

    def read(self, data: bytes) -> CachedHeadersRequest | None:
        """Return the request in ``data`` (all input since the last response), or None if h11 must parse it."""
        line = _LINE.match(data) if self._cached else None
        if line is None:
            return None
        text, length, body_start = _split(data, line.end())
        headers = self._cached.get(text)
        if headers is None or len(data) != body_start + int(length or b"0"):
            return None
        if length:
            headers = {**headers, "content-length": length.decode()}
        return CachedHeadersRequest(line[1].decode(), line[2].decode(), headers, data[body_start:])

    def learn(self, data: bytes, headers: Mapping[str, str]) -> None:
        """Cache the ``headers`` that h11 parsed from ``data``, which must start with a request."""
        line = _LINE.match(data)
        if line is None or not _NEVER_CACHED.isdisjoint(headers) or len(self._cached) >= _MAX_CACHED:
            return
        text, length, _ = _split(data, line.end())
        if not text or len(text) > _MAX_HEADER_BYTES or _AMBIGUOUS.search(text):
            return
        if bool(length) == ("content-length" in headers):
            self._cached[text] = {name: value for name, value in headers.items() if name != "content-length"}


def _split(data: bytes, line_end: int) -> tuple[bytes, bytes, int]:
    """Return the header lines without content-length, the content length, and the offset of the body."""
    end = data.find(b"\r\n\r\n", line_end - 2)
    if end < 0:
        return b"", b"", 0
    text = data[line_end - 2 : end + 4]
    length = _LENGTH.search(text)
    if length is None:
        return text, b"", end + 4
    return text[: length.start()] + text[length.end() :], length[1], end + 4


_PHRASES = {status.value: status.phrase for status in HTTPStatus}


def response_head(status: int, headers: Headers) -> h11.Response:
    """Return the response head with a reason phrase, which is all that some clients display.

    A webhook may deny a request with a status code that has no phrase.
    """
    encoded = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers]
    return h11.Response(status_code=status, headers=encoded, reason=_PHRASES.get(status, ""))


def has_body(head: h11.Request) -> bool:
    return any(
        name == b"transfer-encoding" or (name == b"content-length" and value != b"0") for name, value in head.headers
    )


def parse_headers(fields: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    headers: dict[str, str] = {}
    try:
        for raw_name, raw_value in fields:
            name, value = raw_name.decode("ascii"), raw_value.decode("utf-8")
            separator = VALUE_SEPARATOR if name.startswith("impersonate-") else ", "
            headers[name] = f"{headers[name]}{separator}{value}" if name in headers else value
    except UnicodeDecodeError as error:
        raise BadRequest("the path and the headers must be UTF-8") from error
    return headers


def encode_head(response: Response) -> bytes:
    """Encode a response head as h11 would. Return b"" if a header is not printable ASCII and h11 must check it."""
    extra_headers = ""
    for name, value in response.headers:
        line = f"{name}: {value}"
        if not (line.isascii() and line.isprintable()):
            return b""
        extra_headers += f"{line}\r\n"
    head = (
        f"HTTP/1.1 {response.status} {_PHRASES.get(response.status, '')}\r\ncontent-type: {response.content_type}\r\n"
        f"content-length: {len(response.body)}\r\n{extra_headers}\r\n"
    )
    return head.encode("ascii")


def build_request(
    method: str,
    target: str,
    headers: Mapping[str, str],
    body: bytes,
    certificate: ClientCertificate | None,
    remote: str,
) -> Request:
    """Build a Request from the request line and headers. Raises BadRequest if the path is not UTF-8."""
    path, _, query = target.partition("?")
    try:
        decoded = urllib.parse.unquote(path, errors="strict") if "%" in path else path
    except UnicodeDecodeError as error:
        raise BadRequest("the path and the headers must be UTF-8") from error
    upgrade = headers.get("upgrade", "").lower()
    if upgrade and (key := _SESSION_KEY.search(headers.get("sec-websocket-protocol", ""))):
        headers = {"authorization": f"Session {key[1]}", **headers}
    return Request(
        method=method,
        path=decoded,
        query=Query.parse(query),
        headers=headers,
        body=body,
        certificate=certificate,
        remote=remote,
        upgrade=upgrade == "websocket",
        spdy=upgrade == "spdy/3.1",
    )


def describe_protocol_error(error: Exception) -> str:
    """Return the reason of h11 or h2 without the input that it quotes, which may be a credential."""
    return _QUOTED_INPUT.sub("", str(error)).rstrip(": ")
