"""Connections to servers outside the cluster, through the HTTP proxy set in this process's environment.

Connections between the cluster's own hosts and to its pods never use this module.
"""

from __future__ import annotations

import http.client
import re
import ssl
import urllib.request
from collections.abc import Mapping, Sequence
from typing import IO
from urllib.parse import SplitResult, urlsplit

import trio

from orchestr8 import limits
from orchestr8.config import proxy_environment
from orchestr8.outbound.proxies import DEFAULT_PORTS, HttpProxy, ProxyError, select_proxy
from orchestr8.util.names import host_port

_RESPONSE_HEAD_BYTES = 16 * limits.KIB
_NEXT_ADDRESS_SECONDS = 5.0  # timeout for a tunnel if the server has more addresses to try


def proxy_for(scheme: str, host: str, port: int) -> HttpProxy | None:
    """Return the proxy for a server, or None for a direct connection. Raise ProxyError."""
    return select_proxy(proxy_environment(), scheme, host, port)


def proxy_for_url(url: SplitResult) -> HttpProxy | None:
    return proxy_for(url.scheme, url.hostname or "", url.port or DEFAULT_PORTS.get(url.scheme, 0))


async def connect_to_proxy(proxy: HttpProxy) -> trio.SocketStream:
    """Open a TCP connection to the proxy. Raise ProxyError."""
    try:
        return await trio.open_tcp_stream(proxy.host, proxy.port)
    except (OSError, UnicodeError) as error:
        raise ProxyError("the HTTP proxy cannot be reached: check HTTPS_PROXY and HTTP_PROXY on the master") from error


async def open_tunnel(proxy: HttpProxy, hosts: Sequence[str], port: int) -> trio.SocketStream:
    """Return a CONNECT tunnel to the first of ``hosts`` that the proxy reaches. Raise ProxyError."""
    for host in hosts[:-1]:
        try:
            with trio.fail_after(_NEXT_ADDRESS_SECONDS):
                return await _open_tunnel(proxy, host, port)
        except (ProxyError, trio.TooSlowError):
            continue
    return await _open_tunnel(proxy, hosts[-1], port)


async def _open_tunnel(proxy: HttpProxy, host: str, port: int) -> trio.SocketStream:
    target = host_port(host.encode("idna").decode(), port)
    if not re.fullmatch(r"[\w.:\[\]-]+", target):
        raise ProxyError("the server's host name is not valid")
    headers = "".join(f"{name}: {value}\r\n" for name, value in {"Host": target, **proxy.headers}.items())
    stream = await connect_to_proxy(proxy)
    try:
        status = await _exchange(stream, f"CONNECT {target} HTTP/1.1\r\n{headers}\r\n".encode())
        if not 200 <= status < 300:
            raise ProxyError(f"the HTTP proxy refused the connection with status {status}")
    except BaseException:
        await trio.aclose_forcefully(stream)
        raise
    return stream


async def _exchange(stream: trio.SocketStream, request: bytes) -> int:
    """Send the request and return the status of the response, without reading any data of the tunnel."""
    head = bytearray()
    try:
        await stream.send_all(request)
        while not head.endswith(b"\r\n\r\n") and len(head) < _RESPONSE_HEAD_BYTES:
            if not (byte := await stream.receive_some(1)):
                break
            head += byte
    except trio.BrokenResourceError as error:
        raise ProxyError("the HTTP proxy closed the connection") from error
    if (response := re.fullmatch(rb"HTTP/1\.[01] (\d{3})\b.*\r\n\r\n", head, re.DOTALL)) is None:
        raise ProxyError("the HTTP proxy sent no valid response")
    return int(response[1])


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
    """Send one request, blocking, and return the response with at most ``response_bytes`` of its body.

    Raise OSError or http.client.HTTPException.
    """
    parts = urlsplit(url)
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    server = parts.hostname or "", parts.port or DEFAULT_PORTS.get(parts.scheme)
    host, port = server if proxy is None else (proxy.host, proxy.port)
    connection: http.client.HTTPConnection
    if parts.scheme == "https":
        context = tls or ssl.create_default_context()
        connection = http.client.HTTPSConnection(host, port, timeout=timeout_seconds, context=context)
        if proxy is not None:
            connection.set_tunnel(*server, proxy.headers)
    else:
        connection = http.client.HTTPConnection(host, port, timeout=timeout_seconds)
        if proxy is not None:
            target, headers = url, {**headers, **proxy.headers}
    try:
        connection.request(method, target, body, dict(headers))
        response = connection.getresponse()
        return response, response.read(response_bytes)
    finally:
        connection.close()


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
