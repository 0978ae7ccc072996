"""A small HTTP proxy on loopback. Only the proxy resolves the test servers' names, all to 127.0.0.1."""

from __future__ import annotations

import base64
import contextlib
import select
import socket
import threading
from collections.abc import Iterator
from socketserver import StreamRequestHandler, ThreadingTCPServer
from urllib.parse import urlsplit

_AUTHORIZATION = b"proxy-authorization: basic " + base64.b64encode(b"ann:p@ss").lower() + b"\r\n"


class Proxy(ThreadingTCPServer):
    """The proxy server. ``requests`` holds the method and ``host:port`` of every authenticated request."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://ann:p%40ss@127.0.0.1:{self.server_address[1]}"
        self.requests: list[tuple[str, str]] = []


class _Handler(StreamRequestHandler):
    rbufsize = 0
    server: Proxy

    def handle(self) -> None:
        method, target, version = self.rfile.readline().decode().split()
        headers = list(iter(lambda: self.rfile.readline() or b"\r\n", b"\r\n"))
        if _AUTHORIZATION not in map(bytes.lower, headers):
            self.wfile.write(
                b"HTTP/1.1 407 Login required\r\nProxy-Authenticate: Basic realm=test\r\n"
                b"Content-Length: 0\r\nConnection: close\r\n\r\n"
            )
            return
        url = urlsplit(f"//{target}" if method == "CONNECT" else target)
        self.server.requests.append((method, url.netloc))
        host = url.hostname if url.hostname.startswith("127.0.0.") else "127.0.0.1"
        with contextlib.suppress(OSError), socket.create_connection((host, url.port)) as server:
            if method == "CONNECT":
                self.wfile.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
            else:
                forwarded = b"".join(each for each in headers if not each.lower().startswith(b"proxy-"))
                server.sendall(f"{method} {target.partition(url.netloc)[2]} {version}\r\n".encode())
                server.sendall(forwarded + b"\r\n")
            other = {self.connection: server, server: self.connection}
            while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                other[source].sendall(data)


@contextlib.contextmanager
def http_proxy() -> Iterator[Proxy]:
    with Proxy() as proxy:
        thread = threading.Thread(target=proxy.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
            thread.join()
