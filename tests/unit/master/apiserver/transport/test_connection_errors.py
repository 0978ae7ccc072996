"""Tests that no sequence of requests makes an exception escape from a connection, which would stop the master."""

from __future__ import annotations

import re

import pytest
import trio
import trio.testing

from orchestr8.master.apiserver.messages import Request, Response
from orchestr8.master.apiserver.server import HttpServer
from orchestr8.master.apiserver.transport.connection import MAX_CHUNKS

HEAD = b"HEAD / HTTP/1.1\r\nHost: a\r\n\r\n"


async def respond(request: Request) -> Response:
    return Response(body=b"{}", headers=(("invalid", "a\nb"),) if request.path == "/bug" else ())


async def serve(*requests: bytes) -> list[int]:
    """Send the requests on one connection, and return the status codes of the responses."""
    client, at_server = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(HttpServer(respond, lambda request: False, trio.Event()).serve, at_server)
        for request in requests:
            await client.send_all(request)
            await trio.testing.wait_all_tasks_blocked()
        await client.send_eof()
        received = b"".join([bytes(data) async for data in client])
    return [int(code) for code in re.findall(rb"HTTP/1\.1 (\d{3}) ", received)]


@pytest.mark.parametrize("malformed", [b"\r\n", b"nonsense\r\n\r\n", b"GET /%ff HTTP/1.1\r\nHost: a\r\n\r\n"])
async def test_malformed_request_after_a_head_request_gets_400(malformed: bytes) -> None:
    assert await serve(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", HEAD, malformed) == [200, 200, 400]


async def test_connect_gets_405() -> None:
    assert await serve(b"CONNECT /healthz HTTP/1.1\r\nHost: a\r\n\r\n") == [405]


async def test_unexpected_error_only_closes_the_connection() -> None:
    assert await serve(HEAD, b"GET /bug HTTP/1.1\r\nHost: a\r\n\r\n") == [200]


@pytest.mark.parametrize(("chunks", "status"), [(MAX_CHUNKS, 200), (MAX_CHUNKS + 1, 413)])
async def test_number_of_chunks_is_limited(chunks: int, status: int) -> None:
    head = b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
    assert await serve(head + b"1\r\na\r\n" * chunks + b"0\r\n\r\n") == [status]
