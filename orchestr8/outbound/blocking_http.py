"""The blocking HTTP client for servers outside the cluster. Requests that follow redirects use urllib."""

from __future__ import annotations

import http.client
import io
import socket
import ssl
import time
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from typing import IO, Any
from urllib.parse import SplitResult, urlsplit

from orchestr8.config import proxy_environment
from orchestr8.outbound.proxies import DEFAULT_PORTS, HttpProxy, select_proxy
from orchestr8.outbound.response_budget import BYTES_PER_HEADER_STEP, ResponseBudget
from orchestr8.util.names import host_port

InvalidHttp = http.client.HTTPException
REQUEST_ERRORS = (OSError, InvalidHttp)  # raised by this module and by urllib
_READ_BYTES = 65_536
_BODY_BYTES_PER_SECOND = 1_024  # a body that arrives at least this fast extends the timeout


class ResponseTooCostly(InvalidHttp):
    """The response exceeded its ResponseBudget."""


def proxy_for_url(url: SplitResult) -> HttpProxy | None:
    port = url.port or DEFAULT_PORTS.get(url.scheme, 0)
    return select_proxy(proxy_environment(), url.scheme, url.hostname or "", port)


def send_request(
    method: str,
    url: str,
    body: bytes | IO[bytes] | None,
    headers: Mapping[str, str],
    *,
    proxy: HttpProxy | None,
    tls: ssl.SSLContext | None = None,
    timeout_seconds: float,
    response_bytes: int,
) -> tuple[http.client.HTTPResponse, bytes]:
    """Send one request and return the response with at most ``response_bytes`` of its body."""
    with open_response(method, url, body, headers, proxy=proxy, tls=tls, timeout_seconds=timeout_seconds) as response:
        return response, response.read(response_bytes) if response_bytes else b""  # read(0) can wait for a chunk


@contextmanager
def open_response(
    method: str,
    url: str,
    body: bytes | IO[bytes] | None,
    headers: Mapping[str, str],
    *,
    proxy: HttpProxy | None,
    tls: ssl.SSLContext | None = None,
    sock: socket.socket | None = None,
    timeout_seconds: float,
) -> Iterator[http.client.HTTPResponse]:
    """Send one request and yield the response, whose body has not been read yet.

    ``sock`` replaces the connection to the server or to a plain HTTP proxy. It must already have its timeout and TLS.
    """
    parts = urlsplit(url)
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    server = parts.hostname or "", parts.port or DEFAULT_PORTS.get(parts.scheme)
    host, port = server if proxy is None else (proxy.host, proxy.port)
    connection: http.client.HTTPConnection
    if parts.scheme == "https" and sock is None:
        context = tls or ssl.create_default_context()
        connection = http.client.HTTPSConnection(host, port, timeout=timeout_seconds, context=context)
        if proxy is not None:
            connection.set_tunnel(*server, proxy.headers)
    else:
        connection = http.client.HTTPConnection(host, port, timeout=timeout_seconds)
        connection.default_port, connection.sock = DEFAULT_PORTS.get(parts.scheme, 80), sock
        if proxy is not None:
            target, headers = url, {**headers, **proxy.headers}
    connection.response_class = _BudgetedResponse
    with closing(connection):
        connection.request(method, target, body, dict(headers))
        with connection.getresponse() as response:
            yield response


class _BudgetedResponse(http.client.HTTPResponse):
    """A response with a budget. http.client itself reads any number of interim responses, chunks and trailers."""

    def __init__(self, sock: socket.socket, *args: Any, **kwargs: Any) -> None:
        super().__init__(sock, *args, **kwargs)
        budget = ResponseBudget(ResponseTooCostly)
        self.fp = _BudgetedReader(_BudgetedSocketIO(self.fp.detach(), budget, sock.gettimeout()), budget)


class _BudgetedSocketIO(io.RawIOBase):
    """Charges each read from the socket, and applies its timeout to the whole response instead of to each read."""

    def __init__(self, raw: io.RawIOBase, budget: ResponseBudget, timeout_seconds: float | None) -> None:
        self._raw = raw
        self._budget = budget
        self._deadline = time.monotonic() + (timeout_seconds or float("inf"))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        self._budget.spend()
        if time.monotonic() > self._deadline + self._budget.body_bytes / _BODY_BYTES_PER_SECOND:
            raise TimeoutError("timed out")
        return self._raw.readinto(buffer)

    def close(self) -> None:
        self._raw.close()
        super().close()


class _BudgetedReader(io.BufferedReader):
    """Charges the lines of a response, and credits its body. http.client reads everything but the body as lines."""

    def __init__(self, raw: io.RawIOBase, budget: ResponseBudget) -> None:
        super().__init__(raw, _READ_BYTES)
        self._budget = budget

    def readline(self, size: int | None = -1, /) -> bytes:
        line = super().readline(size)
        self._budget.spend(1 + len(line) // BYTES_PER_HEADER_STEP)
        return line

    def read(self, size: int | None = -1, /) -> bytes:
        if size is None or size < 0:  # http.client would read without a limit
            raise InvalidHttp("the response has a chunk with a negative size")
        data = bytearray()
        while len(data) < size and (piece := self.read1(size - len(data))):
            data += piece
        return bytes(data)

    def read1(self, size: int = -1, /) -> bytes:
        self.peek(1)  # fill the buffer, or a small read would cost a read from the socket
        data = super().read1(min(size, _READ_BYTES))
        self._budget.body_bytes += len(data)
        return data


class UrllibProxyHandler(urllib.request.ProxyHandler):
    """Replaces urllib's proxy selection, which ignores CIDR ranges in NO_PROXY and proxies loopback addresses."""

    def __init__(self) -> None:
        super().__init__({})

    def http_open(self, request: urllib.request.Request) -> None:
        """Point the request at the proxy. Returning None lets the next handler send it."""
        if (proxy := proxy_for_url(urlsplit(request.full_url))) is not None:
            request.set_proxy(host_port(proxy.host, proxy.port), "http")
            for name, value in proxy.headers.items():
                request.add_unredirected_header(name, value)

    https_open = http_open
