"""Makes the connections and HTTP requests of probes and hooks.

Redirects are followed while they stay on the probe's host, whatever their port and scheme; one that leaves it is the
answer. Source: Kubernetes, "Configure Liveness, Readiness and Startup Probes".
"""

from __future__ import annotations

import functools
import ssl
import string
from urllib.parse import quote, urljoin, urlsplit

import h11
import msgspec
import trio

from orchestr8.worker.agent.host.base import HttpRequest, ProbeFailed

_BODY_BYTES_MAX = 10 * 1024
_REQUESTS_MAX = 10
_REDIRECTS = (301, 302, 303, 307, 308)
_PORTS = {"http": 80, "https": 443}


async def get(request: HttpRequest) -> tuple[int, str]:
    """Return the status and the start of the body of the last answer. Raises ProbeFailed."""
    for _ in range(_REQUESTS_MAX):
        status, location, body = await _ask(request)
        following = _redirected(request, location) if status in _REDIRECTS and location else None
        if following is None:
            return status, body
        request = following
    raise ProbeFailed(f'Get "{_url(request)}": stopped after {_REQUESTS_MAX} redirects')


async def connect(host: str, port: int) -> trio.SocketStream:
    """Connect to a port. Raises OSError, also for a host that cannot be a name."""
    try:
        return await trio.open_tcp_stream(host, port)
    except ValueError as error:
        raise OSError(f"{host!r} is no host name") from error


def failure_reason(error: OSError) -> str:
    """Return why a connection failed. trio wraps the failed attempts, one per address, in a group below its own
    error."""
    inner: BaseException | None = error.__cause__
    while isinstance(inner, BaseExceptionGroup):
        inner = inner.exceptions[0]
    return error.strerror or (inner.strerror if isinstance(inner, OSError) else None) or str(error)


def _redirected(request: HttpRequest, location: str) -> HttpRequest | None:
    """Return the request that a redirect asks for, or None if that leaves the host."""
    try:
        url = urlsplit(urljoin(_url(request), location))
        if url.hostname != request.host.lower():
            return None
        port = url.port or _PORTS[url.scheme]
    except (ValueError, KeyError) as error:
        raise ProbeFailed(f'Get "{_url(request)}": cannot follow the redirect to {location[:200]!r}') from error
    # A Host header of the probe's own goes along only with a relative redirect.
    absolute = bool(urlsplit(location).scheme)
    headers = tuple(pair for pair in request.headers if not (absolute and pair[0].lower() == "host"))
    path = (url.path or "/") + (f"?{url.query}" if url.query else "")
    return msgspec.structs.replace(request, scheme=url.scheme, port=port, path=path, headers=headers)


@functools.cache
def _tls_context() -> ssl.SSLContext:
    """Return a context without authorities: a probe asks whether a server answers, not who it is."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def _ask(request: HttpRequest) -> tuple[int, str, str]:
    """Return the status, the Location and the start of the body of one answer."""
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
    headers = {"Host": _authority(request), "User-Agent": "kube-probe/1.34", "Accept": "*/*"}
    headers |= {name.title(): value for name, value in request.headers} | {"Connection": "close"}
    connection = h11.Connection(h11.CLIENT)
    target = quote(request.path, safe=string.punctuation)  # what is escaped already stays so
    lines = [(name.encode(), value.encode()) for name, value in headers.items()]
    data = connection.send(h11.Request(method="GET", target=target, headers=lines))
    await stream.send_all((data or b"") + (connection.send(h11.EndOfMessage()) or b""))
    status, location, body = 0, b"", bytearray()
    while len(body) < _BODY_BYTES_MAX:
        event = connection.next_event()
        if event is h11.NEED_DATA:
            connection.receive_data(bytes(await stream.receive_some(16 * 1024)))
        elif isinstance(event, h11.InformationalResponse | h11.Response):
            status, location = event.status_code, dict(event.headers).get(b"location", b"")
        elif isinstance(event, h11.Data):
            body += event.data
        else:  # the end; or PAUSED, after which the server speaks another protocol
            break
    return status, location.decode(errors="replace"), body.decode(errors="replace")


def _authority(request: HttpRequest) -> str:
    return f"[{request.host}]:{request.port}" if ":" in request.host else f"{request.host}:{request.port}"


def _url(request: HttpRequest) -> str:
    return f"{request.scheme}://{_authority(request)}/{request.path.removeprefix('/')}"
