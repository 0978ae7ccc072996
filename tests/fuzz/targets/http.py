"""Compare the HTTP server's fast path with h11: a connection must behave the same with and without its header cache.

The fast path only serves requests that resemble an earlier one, so an input describes two similar requests. Byte 1
separates parts that are, in turn, in both requests, only in the first and only in the second. Byte 0 ends a read.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from contextlib import suppress

import trio

from orchestr8 import limits
from orchestr8.master.apiserver.messages import ClientGone, Request, Response
from orchestr8.master.apiserver.transport.connection import HttpConnection
from orchestr8.master.apiserver.transport.headers import HeaderCache
from tests.fuzz.target import Target

_SEEDS = (
    b"GET /\1a\1b%20?c=d\1 HTTP/1.1\r\nHost: m\r\nEcho: a b\r\n\r\n",
    b"\1PUT\1PATCH\1 / HTTP/1.1\r\nHost: m\r\nContent-Length: \x012\x013\1\r\nAccept: a\r\nAccept: b\r\n\r\nab\1\1c",
    b"POST / HTTP/1.1\r\nhost: m\r\n\1content-length: 0\r\n\1\1\r\n",
    b"POST / HTTP/1.1\r\nHost: m\r\nTransfer-Encoding: chunked\r\n\r\n\x001\r\na\r\n0\r\n\r\n",
    b"GET / HTTP/1.1\r\nHost: m\r\nA: b\r\n c\r\n\r\n\1\1HEAD / HTTP/1.0\r\n\r\n",
    b"PUT / HTTP/1.1\r\nHost: m\r\nContent-Length: \x012\x013\1\r\nContent-Length: 2\r\n\r\nab\1\1c",
    b"GET / HTTP/1.1\r\nHost: m\n\nGET /b HTTP/1.1\r\nHost: m\r\n\r\n",
)


class _NoCache(HeaderCache):
    def learn(self, data: bytes, headers: Mapping[str, str]) -> None:
        pass


class _Peers:
    """The client's stream and the server of one connection. ``log`` records every request and every write."""

    def __init__(self, reads: list[bytes]) -> None:
        self.log: list[object] = []
        self._reads = deque(reads)

    async def receive_some(self, max_bytes: int) -> bytes:
        return self._reads.popleft() if self._reads else b""

    async def send_all(self, data: bytes) -> None:
        self.log.append(data)

    async def handler(self, request: Request) -> Response:
        self.log.append((request.method, request.path, request.query.raw, dict(request.headers), request.body))
        echo = request.headers.get("echo", "")
        return Response(body=b"{}", headers=(("echo", echo),) if echo.isascii() and echo == echo.strip() else ())

    def check_before_body(self, request: Request) -> bool:
        return False

    def reserve(self, size_bytes: int) -> None:
        pass

    def release(self, size_bytes: int) -> None:
        pass


def run(data: bytes) -> None:
    parts = list(enumerate(data.split(b"\1")))
    first, second = (b"".join(part for index, part in parts if index % 3 in (0, own)) for own in (1, 2))
    reads = [read for request in (first, second, first) for read in request.split(b"\0") if read]
    trio.run(_compare, reads)


async def _compare(reads: list[bytes]) -> None:
    fast, reference = await _serve(reads, HeaderCache()), await _serve(reads, _NoCache())
    assert fast == reference, f"\nfast path: {fast}\nh11: {reference}"


async def _serve(reads: list[bytes], cache: HeaderCache) -> list[object]:
    peers = _Peers(reads)
    connection = HttpConnection(peers, peers, None, "127.0.0.1", lambda: None)
    connection._headers = cache
    with suppress(ClientGone):
        await connection.serve()
    return peers.log


# An input is served six times, and may hold thousands of pipelined requests.
TARGET = Target(
    run,
    seeds=lambda: _SEEDS,
    max_bytes=limits.HTTP_HEADER_BYTES,
    budget_seconds=2.0,
    words=(
        *(b"Content-Length: 2\r\n", b"Connection: close\r\n", b"Expect: 100-continue\r\n", b"Upgrade: websocket\r\n"),
        *(b"Transfer-Encoding: chunked\r\n", b"\r\n", b"\n\n", b"\r\n\r\n", b"\r\n ", b"HEAD", b"CONNECT", b"%ff"),
    ),
)
