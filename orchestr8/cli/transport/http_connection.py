"""A minimal blocking HTTP/1.1 client over TLS, without pipelining (RFC 9112).

The CLI does not use outbound/blocking_http.py, because http.client imports the email package, which would be an eighth
of the run time of `orchestr8 get`. A malformed or truncated response raises OSError, like a broken connection.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterable, Iterator

from orchestr8.errors import BadRequest
from orchestr8.util.names import host_port

_LINE_BYTES = 64 * 1024
_MAX_HEADERS = 1_000  # each API warning is a separate header
_CHUNK_BYTES = 64 * 1024
_CONTROL = frozenset(map(chr, (*range(9), *range(10, 32), 127)))


class HttpsConnection:
    """One connection, with the ``status`` and ``headers`` (lower-case names) of its last response."""

    def __init__(
        self,
        host: str,
        port: int,
        context: ssl.SSLContext,
        timeout_seconds: float,
        *,
        certificate_name: str = "",
        tunnel: socket.socket | None = None,
    ) -> None:
        """Connect, or use a proxy's ``tunnel``. Raises OSError, including for an invalid server certificate."""
        name = _encode_name(host)
        with tunnel or socket.create_connection((name, port), timeout_seconds) as plain:  # type: ignore[arg-type]
            if tunnel is None:
                plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.socket = context.wrap_socket(plain, server_hostname=_encode_name(certificate_name or host))
        self.status = 0
        self.headers: dict[str, list[str]] = {}
        self._host = host_port(name.decode(), port).removesuffix(":443")
        self._reader = self.socket.makefile("rb")

    def detach(self) -> ssl.SSLSocket:
        """Return the socket for use with another protocol."""
        self._reader.close()
        return self.socket

    def close(self) -> None:
        self.detach().close()

    def header(self, name: str) -> str:
        return ",".join(self.headers.get(name, ()))

    def send_request(self, method: str, path: str, headers: Iterable[tuple[str, str]], body: bytes | None) -> None:
        """Send a request and read the response headers. Raises BadRequest for an invalid path or header."""
        if not (path.isascii() and path.isprintable()) or " " in path:
            raise BadRequest(f"{path!r} is not a valid path: percent-encode spaces and special characters, as in %20")
        lines = [f"{method} {path} HTTP/1.1", f"Host: {self._host}"]
        for name, value in headers:
            if not _CONTROL.isdisjoint(value):
                raise BadRequest(f"the value of header {name} contains a line break or another control character")
            lines.append(f"{name}: {value}")
        if body is not None or method in ("POST", "PUT", "PATCH"):
            lines.append(f"Content-Length: {len(body or b'')}")
        self.socket.sendall("\r\n".join((*lines, "", "")).encode(errors="surrogateescape") + (body or b""))
        self.status = 100
        while self.status < 200:
            version, _, rest = self._read_line().partition(" ")
            if not version.startswith("HTTP/1."):
                raise OSError(f"invalid HTTP response: {version[:40]!r}")
            self.status, self.headers = _parse_number(rest[:3], 10), self._read_headers()

    def body(self) -> Iterator[bytes]:
        """Yield the response body as it arrives, then close the connection if the server requested that."""
        is_delimited = True
        if "chunked" in self.header("transfer-encoding").lower():
            while size_bytes := _parse_number(self._read_line().partition(";")[0], 16):
                yield from self._read_exactly(size_bytes)
                self._read_line()
            self._read_headers()
        elif self.status not in (204, 304):
            is_delimited = "content-length" in self.headers
            if is_delimited:
                yield from self._read_exactly(_parse_number(self.headers["content-length"][0], 10))
            else:
                yield from iter(lambda: self._reader.read1(_CHUNK_BYTES), b"")
        if not is_delimited or "close" in self.header("connection").lower():
            self.close()

    def _read_exactly(self, size_bytes: int) -> Iterator[bytes]:
        while size_bytes:
            chunk = self._reader.read1(min(size_bytes, _CHUNK_BYTES))
            if not chunk:
                raise OSError("the response is truncated")
            size_bytes -= len(chunk)
            yield chunk

    def _read_headers(self) -> dict[str, list[str]]:
        fields: dict[str, list[str]] = {}
        for _ in range(_MAX_HEADERS):
            name, _colon, value = self._read_line().partition(":")
            if not name:
                return fields
            fields.setdefault(name.lower(), []).append(value.strip(" \t"))
        raise OSError(f"the response has {_MAX_HEADERS} or more headers")

    def _read_line(self) -> str:
        line = self._reader.readline(_LINE_BYTES)
        if not line.endswith(b"\n"):
            raise OSError(
                "a line of the response is too long" if len(line) == _LINE_BYTES else "the server closed the connection"
            )
        return line.rstrip(b"\r\n").decode(errors="replace")


def _encode_name(host: str) -> bytes:
    # passing a str would load the idna codec even for ASCII
    return host.encode() if host.isascii() else host.encode("idna")


def _parse_number(text: str, base: int) -> int:
    digits = text.strip(" \t").lower()
    if not 0 < len(digits) <= 16 or digits.strip("0123456789abcdef"[:base]):
        raise OSError(f"invalid HTTP response: expected a number, got {text[:40]!r}")
    return int(digits, base)
