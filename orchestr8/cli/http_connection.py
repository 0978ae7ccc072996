"""Speak HTTP/1.1 with one server over TLS, blocking, one request after another (RFC 9112).

http.client would do, but it loads the email package to read headers, which is an eighth of `orchestr8 get`. An answer
that is no HTTP or breaks off raises OSError like a broken connection.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterable, Iterator

from orchestr8.errors import BadRequest
from orchestr8.names import host_port

_LINE_BYTES = 64 * 1024
_HEADERS = 1_000  # each warning is one
_PIECE_BYTES = 64 * 1024
_CONTROL = frozenset(map(chr, (*range(9), *range(10, 32), 127)))


class HttpsConnection:
    """Hold one connection, and the ``status`` and ``headers`` (names in lower case) of its last answer."""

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
        """Connect, or take over a proxy's ``tunnel``. Raise OSError, also when the server's certificate is refused."""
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
        """Give up the socket for another use."""
        self._reader.close()
        return self.socket

    def close(self) -> None:
        self.detach().close()

    def header(self, name: str) -> str:
        return ",".join(self.headers.get(name, ()))

    def ask(self, method: str, path: str, headers: Iterable[tuple[str, str]], body: bytes | None) -> None:
        """Send a request and read the head of its answer. Raise BadRequest for what a request cannot carry."""
        if not (path.isascii() and path.isprintable()) or " " in path:
            raise BadRequest(f"{path!r} is no path: write spaces and other special characters with %, as in %20")
        lines = [f"{method} {path} HTTP/1.1", f"Host: {self._host}"]
        for name, value in headers:
            if not _CONTROL.isdisjoint(value):
                raise BadRequest(f"the value for the header {name} has a line end or another control character in it")
            lines.append(f"{name}: {value}")
        if body is not None or method in ("POST", "PUT", "PATCH"):
            lines.append(f"Content-Length: {len(body or b'')}")
        self.socket.sendall("\r\n".join((*lines, "", "")).encode(errors="surrogateescape") + (body or b""))
        self.status = 100
        while self.status < 200:
            version, _, rest = self._line().partition(" ")
            if not version.startswith("HTTP/1."):
                raise OSError(f"this is no HTTP: {version[:40]!r}")
            self.status, self.headers = _number(rest[:3], 10), self._fields()

    def body(self) -> Iterator[bytes]:
        """Yield the body of the answer as it comes. After its end the connection is closed, if the server said so."""
        has_end = True
        if "chunked" in self.header("transfer-encoding").lower():
            while size_bytes := _number(self._line().partition(";")[0], 16):
                yield from self._exactly(size_bytes)
                self._line()
            self._fields()
        elif self.status not in (204, 304):
            has_end = "content-length" in self.headers
            if has_end:
                yield from self._exactly(_number(self.headers["content-length"][0], 10))
            else:
                yield from iter(lambda: self._reader.read1(_PIECE_BYTES), b"")
        if not has_end or "close" in self.header("connection").lower():
            self.close()

    def _exactly(self, size_bytes: int) -> Iterator[bytes]:
        while size_bytes:
            piece = self._reader.read1(min(size_bytes, _PIECE_BYTES))
            if not piece:
                raise OSError("the answer breaks off")
            size_bytes -= len(piece)
            yield piece

    def _fields(self) -> dict[str, list[str]]:
        fields: dict[str, list[str]] = {}
        for _ in range(_HEADERS):
            name, _colon, value = self._line().partition(":")
            if not name:
                return fields
            fields.setdefault(name.lower(), []).append(value.strip(" \t"))
        raise OSError(f"the answer has {_HEADERS} headers or more")

    def _line(self) -> str:
        line = self._reader.readline(_LINE_BYTES)
        if not line.endswith(b"\n"):
            raise OSError(
                "a line of the answer is too long" if len(line) == _LINE_BYTES else "it closed the connection"
            )
        return line.rstrip(b"\r\n").decode(errors="replace")


def _encode_name(host: str) -> bytes:
    return host.encode() if host.isascii() else host.encode("idna")  # Python would load that codec for any text


def _number(text: str, base: int) -> int:
    digits = text.strip(" \t").lower()
    if not 0 < len(digits) <= 16 or digits.strip("0123456789abcdef"[:base]):
        raise OSError(f"this is no HTTP: {text[:40]!r} stands where a number belongs")
    return int(digits, base)
