"""Blocking tunnels through the proxy in a kubeconfig's ``proxy-url``.

Sources: RFC 9110 (CONNECT), RFC 1928 (SOCKS5) and RFC 1929 (its passwords). The proxy resolves the server's name.
The daemons' CONNECT (outbound/connections.py) is separate: it needs trio, parses responses more strictly, and must not
quote the proxy's address or response in errors.

python-socks cannot replace this module. It rejects SOCKS passwords that are not ASCII, and leaves the rest of a CONNECT
response in the tunnel if that response arrives in several packets.
"""

from __future__ import annotations

import base64
import ipaddress
import selectors
import socket
import ssl
import struct
import threading
from contextlib import ExitStack, suppress
from urllib.parse import SplitResult, unquote_to_bytes

from orchestr8.client.access import PROXY_PORTS, Access, parse_proxy_url, ssl_context
from orchestr8.util.names import host_port

_HEAD_BYTES = 16 * 1024
_RELAY_BYTES = 64 * 1024  # more than a TLS record, so that no decrypted data waits where select cannot see it

_SOCKS_VERSION, _SOCKS_CONNECT, _SOCKS_LOGIN_VERSION = 5, 1, 1
_SOCKS_NO_LOGIN, _SOCKS_PASSWORD = 0, 2
_SOCKS_IPV4, _SOCKS_NAME, _SOCKS_IPV6 = 1, 3, 4
_SOCKS_FIELD_BYTES = 255
_SOCKS_ERRORS = {
    2: "connection not allowed",
    3: "network unreachable",
    4: "host unreachable",
    5: "connection refused",
    6: "timed out",
}
_CHECK_LOGIN = "check the user and password in proxy-url"


def open_tunnel(access: Access, host: str, port: int, timeout_seconds: float) -> socket.socket:
    """Return a socket that is connected to the server through the proxy. Raises OSError, which names the proxy."""
    url = parse_proxy_url(access.proxy_url)
    address = (url.hostname or "", url.port or PROXY_PORTS[url.scheme])
    try:
        with ExitStack() as on_error:
            sock = on_error.enter_context(socket.create_connection(address, timeout_seconds))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if url.scheme == "https":
                context = ssl_context(access)
                context.load_default_certs()
                sock = on_error.enter_context(context.wrap_socket(sock, server_hostname=address[0]))
            request_tunnel = _socks_connect if url.scheme == "socks5" else _http_connect
            request_tunnel(sock, url, host.encode("idna").decode(), port)
            if isinstance(sock, ssl.SSLSocket):
                sock = _start_relay(sock)
            on_error.pop_all()
            return sock
    except (OSError, UnicodeError) as error:
        # Raise a plain OSError, because callers would attribute a certificate error to the API server.
        raise OSError(f"proxy {host_port(*address)}: {getattr(error, 'strerror', None) or error}") from error


def _credentials(url: SplitResult) -> tuple[bytes, bytes]:
    return unquote_to_bytes(url.username or ""), unquote_to_bytes(url.password or "")


def _receive(sock: socket.socket, size_bytes: int) -> bytes:
    data = b""
    while len(data) < size_bytes:
        chunk = sock.recv(size_bytes - len(data))
        if not chunk:
            raise OSError("it closed the connection; check the scheme and port in proxy-url")
        data += chunk
    return data


def _http_connect(sock: socket.socket, url: SplitResult, host: str, port: int) -> None:
    target = host_port(host, port)
    lines = [f"CONNECT {target} HTTP/1.1", f"Host: {target}"]
    if url.username is not None:
        lines.append(f"Proxy-Authorization: Basic {base64.b64encode(b':'.join(_credentials(url))).decode()}")
    sock.sendall("\r\n".join((*lines, "", "")).encode())
    head = b""
    while not head.endswith((b"\n\r\n", b"\n\n")):
        if len(head) >= _HEAD_BYTES:
            raise OSError(f"its response headers are longer than {_HEAD_BYTES} bytes")
        head += _receive(sock, 1)  # the bytes after the headers belong to the tunnel
    version, _, status = head.splitlines()[0].decode(errors="replace").partition(" ")
    if not version.startswith("HTTP/1."):
        raise OSError("it is not an HTTP proxy; check the scheme and port in proxy-url")
    if not status.startswith("2"):
        hint = f"; {_CHECK_LOGIN}" if status.startswith(("401", "407")) else ""
        raise OSError(f"it answered CONNECT with {status[:80]!r}{hint}")


def _socks_connect(sock: socket.socket, url: SplitResult, host: str, port: int) -> None:
    _socks_log_in(sock, url)
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        target = bytes([_SOCKS_NAME]) + _socks_field(host.encode())
    else:
        target = bytes([_SOCKS_IPV4 if address.version == 4 else _SOCKS_IPV6]) + address.packed
    sock.sendall(bytes([_SOCKS_VERSION, _SOCKS_CONNECT, 0]) + target + struct.pack("!H", port))
    _, reply, _, address_type = _receive(sock, 4)
    if reply:
        raise OSError(f"it could not connect: {_SOCKS_ERRORS.get(reply, f'SOCKS error {reply}')}")
    address_bytes = {_SOCKS_IPV4: 4, _SOCKS_IPV6: 16}.get(address_type) or _receive(sock, 1)[0]
    _receive(sock, address_bytes + 2)  # the proxy's own address and port


def _socks_log_in(sock: socket.socket, url: SplitResult) -> None:
    methods = [_SOCKS_NO_LOGIN] if url.username is None else [_SOCKS_NO_LOGIN, _SOCKS_PASSWORD]
    sock.sendall(bytes([_SOCKS_VERSION, len(methods), *methods]))
    version, method = _receive(sock, 2)
    if version != _SOCKS_VERSION:
        raise OSError("it is not a SOCKS5 proxy; check the scheme and port in proxy-url")
    if method not in methods:
        raise OSError(f"it requires authentication; {_CHECK_LOGIN}")
    if method == _SOCKS_PASSWORD:
        sock.sendall(bytes([_SOCKS_LOGIN_VERSION]) + b"".join(map(_socks_field, _credentials(url))))
        if _receive(sock, 2)[1]:
            raise OSError(f"it rejected the login; {_CHECK_LOGIN}")


def _socks_field(value: bytes) -> bytes:
    if len(value) > _SOCKS_FIELD_BYTES:
        raise OSError(f"SOCKS5 allows at most {_SOCKS_FIELD_BYTES} bytes in a host name, user or password")
    return bytes([len(value)]) + value


def _start_relay(proxy: ssl.SSLSocket) -> socket.socket:
    """Return a plain socket whose data a thread relays over ``proxy``, until either side closes.

    The ssl module cannot wrap one TLS socket in another, and callers need a real socket for select.
    """
    near, far = socket.socketpair()
    near.settimeout(proxy.gettimeout())
    threading.Thread(target=_relay, args=(far, proxy), name="https-proxy", daemon=True).start()
    return near


def _relay(client: socket.socket, proxy: ssl.SSLSocket) -> None:
    """Copy both directions in one thread, because a TLS socket is not thread-safe."""
    peers: dict[socket.socket, socket.socket] = {client: proxy, proxy: client}
    unsent = dict.fromkeys(peers, b"")
    with client, proxy, suppress(OSError):
        for sock in peers:
            sock.setblocking(False)
        while True:
            with selectors.PollSelector() as selector:
                for sock, peer in peers.items():
                    # A side is not read while its last data is unsent, which bounds the buffers.
                    read = 0 if unsent[peer] else selectors.EVENT_READ
                    if events := read | (selectors.EVENT_WRITE if unsent[sock] else 0):
                        selector.register(sock, events)
                selector.select()
            for sock, peer in peers.items():
                with suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                    if not unsent[peer]:
                        unsent[peer] = sock.recv(_RELAY_BYTES)
                        if not unsent[peer]:
                            return
                    unsent[peer] = unsent[peer][peer.send(unsent[peer]) :]
