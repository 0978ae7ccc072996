"""TCP connections and HTTP requests for probes and lifecycle hooks.

Redirects to the same host are followed, on any port and scheme. A redirect to another host is treated as the final
response. Source: Kubernetes, "Configure Liveness, Readiness and Startup Probes".
"""

from __future__ import annotations

import functools
import socket
import ssl
import string
from urllib.parse import quote, urljoin, urlsplit

import h11
import msgspec
import trio

from orchestr8.outbound.async_http import HttpClientConnection, unverified_tls
from orchestr8.outbound.proxies import DEFAULT_PORTS
from orchestr8.util.names import host_port
from orchestr8.worker.agent.host.base import HttpRequest, ProbeFailed

_BODY_BYTES_MAX = 10 * 1024
_REQUESTS_MAX = 10
_REDIRECTS = (301, 302, 303, 307, 308)
_tls_context = functools.cache(unverified_tls)  # a probe checks that a server responds, not its identity


async def get(request: HttpRequest) -> tuple[int, str]:
    """Return the status and the start of the body of the final response. Raises ProbeFailed."""
    for _ in range(_REQUESTS_MAX):
        status, location, body = await _send_request(request)
        following = _follow_redirect(request, location) if status in _REDIRECTS and location else None
        if following is None:
            return status, body
        request = following
    raise ProbeFailed(f'Get "{_url(request)}": stopped after {_REQUESTS_MAX} redirects')


async def connect(host: str, port: int) -> trio.SocketStream:
    """Connect to a port. Raises OSError, including for an invalid host name."""
    try:
        return await (_connect_to_ipv4 if _is_ipv4(host) else trio.open_tcp_stream)(host, port)
    except ValueError as error:
        raise OSError(f"{host!r} is not a valid host name") from error


def _is_ipv4(host: str) -> bool:
    try:
        return bool(socket.inet_pton(socket.AF_INET, host))
    except OSError:
        return False


async def _connect_to_ipv4(address: str, port: int) -> trio.SocketStream:
    """Most probes go to a pod's address, and need neither a lookup nor a task for each result of it."""
    connection = trio.socket.socket(socket.AF_INET)
    try:
        await connection.connect((address, port))
    except BaseException:
        connection.close()
        raise
    return trio.SocketStream(connection)


def failure_reason(error: OSError) -> str:
    """Return why a connection failed. trio chains a group of errors, one per address, as the cause of its own."""
    inner: BaseException | None = error.__cause__
    while isinstance(inner, BaseExceptionGroup):
        inner = inner.exceptions[0]
    return error.strerror or (inner.strerror if isinstance(inner, OSError) else None) or str(error)


def _follow_redirect(request: HttpRequest, location: str) -> HttpRequest | None:
    """Return the request that follows a redirect, or None if it points to another host."""
    try:
        url = urlsplit(urljoin(_url(request), location))
        if url.hostname != request.host.lower():
            return None
        port = url.port or DEFAULT_PORTS[url.scheme]
    except (ValueError, KeyError) as error:
        raise ProbeFailed(f'Get "{_url(request)}": cannot follow the redirect to {location[:200]!r}') from error
    # Keep the probe's custom Host header only for a relative redirect.
    absolute = bool(urlsplit(location).scheme)
    headers = tuple(pair for pair in request.headers if not (absolute and pair[0].lower() == "host"))
    path = (url.path or "/") + (f"?{url.query}" if url.query else "")
    return msgspec.structs.replace(request, scheme=url.scheme, port=port, path=path, headers=headers)


async def _send_request(request: HttpRequest) -> tuple[int, str, str]:
    """Send one request and return the status, the Location header and the start of the body."""
    try:
        stream: trio.abc.Stream = await connect(request.host, request.port)
    except OSError as error:
        raise ProbeFailed(f'Get "{_url(request)}": {failure_reason(error)}') from error
    if request.scheme == "https":
        stream = trio.SSLStream(stream, _tls_context(), https_compatible=True)
    async with stream:
        try:
            return await _exchange(stream, request)
        except (trio.BrokenResourceError, h11.ProtocolError, ssl.SSLError) as error:
            raise ProbeFailed(f'Get "{_url(request)}": {str(error) or "connection reset"}') from error


async def _exchange(stream: trio.abc.Stream, request: HttpRequest) -> tuple[int, str, str]:
    headers = {"Host": host_port(request.host, request.port), "User-Agent": "kube-probe/1.34", "Accept": "*/*"}
    headers |= {name.title(): value for name, value in request.headers} | {"Connection": "close"}
    http = HttpClientConnection(stream.send_all, stream.receive_some, read_bytes=16 * 1024)
    target = quote(request.path, safe=string.punctuation)  # preserves existing escapes
    lines = [(name.encode(), value.encode()) for name, value in headers.items()]
    await http.send_request(h11.Request(method="GET", target=target, headers=lines))
    response = await http.read_response()
    location, body = dict(response.headers).get(b"location", b""), await http.read_body(_BODY_BYTES_MAX)
    return response.status_code, location.decode(errors="replace"), body.decode(errors="replace")


def _url(request: HttpRequest) -> str:
    return f"{request.scheme}://{host_port(request.host, request.port)}/{request.path.removeprefix('/')}"
