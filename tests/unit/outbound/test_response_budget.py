"""Tests that both HTTP clients give up on a response that costs much to parse, and accept large ordinary responses."""

from __future__ import annotations

import contextlib
import itertools
import socket
import threading
import types

import h11
import pytest
import trio

from orchestr8.outbound import blocking_http
from orchestr8.outbound.async_http import HttpClientConnection
from orchestr8.outbound.blocking_http import InvalidHttp, ResponseTooCostly, open_response
from orchestr8.outbound.response_budget import EXCEEDED

LIMIT = 3 * 2**20
OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
CONTINUE = b"HTTP/1.1 100 Continue\r\n"
# The start of each response, and the part that the server then repeats.
ENDLESS = {
    "interim responses": (b"", CONTINUE + b"\r\n"),
    "interim responses with many headers": (b"", CONTINUE + b"a: b\r\n" * 90 + b"\r\n"),
    "interim responses with a long header": (b"", CONTINUE + b"a: " + b"b" * 15_000 + b"\r\n\r\n"),
    "tiny chunks": (CHUNKED, b"1\r\na\r\n"),
    "chunk extensions": (CHUNKED, b"1;" + b"e" * 1_000 + b"\r\na\r\n"),
    "trailers": (CHUNKED + b"0\r\n", b"a: b\r\n"),
}
ORDINARY = {
    "chunked": CONTINUE + b"\r\n" + CHUNKED + (b"200\r\n" + b"a" * 512 + b"\r\n") * 4_096 + b"0\r\na: b\r\n\r\n",
    "with a length": OK + b"Content-Length: 2097152\r\n\r\n" + b"a" * 2**21,
    "until the end": OK + b"\r\n" + b"a" * 2**21,
}


def repeating(start, part):
    """Return 8 MiB, so that a client without a budget fails the test instead of hanging."""
    return start + part * (2**23 // len(part))


def in_packets(response, size):
    return (response[start : start + size] for start in range(0, len(response), size))


def read_blocking(packets):
    def serve():
        with far, contextlib.suppress(OSError):
            far.recv(4_096)
            for packet in packets:
                far.sendall(packet)

    near, far = socket.socketpair(type=socket.SOCK_SEQPACKET)  # unlike TCP, it never merges packets
    server = threading.Thread(target=serve)
    server.start()
    try:
        near.settimeout(30)
        with near, open_response("GET", "http://a/", None, {}, proxy=None, sock=near, timeout_seconds=30) as response:
            return response.read(LIMIT)
    finally:
        server.join()


async def read_async(packets):
    async def send(_data):
        await trio.lowlevel.checkpoint()

    async def receive(_max_bytes):
        return next(packets, b"")

    http = HttpClientConnection(send, receive)
    await http.send_request(h11.Request(method="GET", target="/", headers=[("Host", "a")]))
    await http.read_response()
    return await http.read_untrusted_body(LIMIT)


@pytest.mark.parametrize("name", ENDLESS)
async def test_an_endless_response_is_abandoned_early(name):
    packets = in_packets(repeating(*ENDLESS[name]), 4_096)
    with pytest.raises(h11.RemoteProtocolError, match=f"{EXCEEDED}|buffer too long"):
        await read_async(packets)
    assert next(packets, None) is not None
    with pytest.raises(ResponseTooCostly):
        read_blocking(in_packets(repeating(*ENDLESS[name]), 4_096))


@pytest.mark.parametrize("start", [OK + b"a: ", OK + b"\r\n"], ids=["header", "body"])
async def test_a_response_in_packets_of_one_byte_is_abandoned(start):
    with pytest.raises(h11.RemoteProtocolError, match=EXCEEDED):
        await read_async(in_packets(start + b"a" * 10_000, 1))
    with pytest.raises(ResponseTooCostly):
        read_blocking(in_packets(start + b"a" * 10_000, 1))


def test_a_negative_chunk_size_does_not_lift_the_size_limit():
    with pytest.raises(InvalidHttp):
        read_blocking(in_packets(repeating(CHUNKED + b"-1\r\n", b"a"), 4_096))


def test_the_timeout_covers_a_response_that_trickles_but_not_a_steady_download(monkeypatch):
    seconds = itertools.count()
    monkeypatch.setattr(blocking_http, "time", types.SimpleNamespace(monotonic=lambda: next(seconds)))
    with pytest.raises(TimeoutError):
        read_blocking(in_packets(OK + b"\r\n" + b"a" * 100, 1))
    assert len(read_blocking(in_packets(ORDINARY["until the end"], 4_096))) == 2**21


@pytest.mark.parametrize("name", ORDINARY)
async def test_a_large_response_in_small_packets_is_read(name):
    assert await read_async(in_packets(ORDINARY[name], 536)) == b"a" * 2**21
    assert read_blocking(in_packets(ORDINARY[name], 536)) == b"a" * 2**21
