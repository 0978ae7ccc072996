"""Connections to servers outside the cluster, through the HTTP proxy set in this process's environment.

Connections between the cluster's own hosts and to its pods never use this module.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import trio

from orchestr8 import limits
from orchestr8.config import proxy_environment
from orchestr8.outbound.proxies import HttpProxy, ProxyError, select_proxy
from orchestr8.util.names import host_port

_RESPONSE_HEAD_BYTES = 16 * limits.KIB
_NEXT_ADDRESS_SECONDS = 5.0  # timeout for a tunnel if the server has more addresses to try


def proxy_for(scheme: str, host: str, port: int) -> HttpProxy | None:
    """Return the proxy for a server, or None for a direct connection. Raise ProxyError."""
    return select_proxy(proxy_environment(), scheme, host, port)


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
