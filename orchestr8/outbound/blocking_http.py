"""The blocking HTTP client for servers outside the cluster. Requests that follow redirects use urllib."""

from __future__ import annotations

import http.client
import socket
import ssl
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from typing import IO
from urllib.parse import SplitResult, urlsplit

from orchestr8.config import proxy_environment
from orchestr8.outbound.proxies import DEFAULT_PORTS, HttpProxy, select_proxy
from orchestr8.util.names import host_port

InvalidHttp = http.client.HTTPException
REQUEST_ERRORS = (OSError, InvalidHttp)  # raised by this module and by urllib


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
    with closing(connection):
        connection.request(method, target, body, dict(headers))
        with connection.getresponse() as response:
            yield response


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
