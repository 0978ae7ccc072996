"""Tests of gRPC health checks against raw HTTP/2 frames written from the RFCs."""

from __future__ import annotations

import struct

import pytest
import trio
import trio.testing

from orchestr8.worker.agent.host import grpc_health

SETTINGS = b"\x00\x00\x06\x04\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x64"
SETTINGS_ACK = b"\x00\x00\x00\x04\x01\x00\x00\x00\x00"
PING = b"\x00\x00\x08\x06\x00\x00\x00\x00\x0012345678"
HEADERS = b"\x00\x00\x03\x01\x04\x00\x00\x00\x01\x88\xbe\xbf"
TRAILERS = b"\x00\x00\x01\x01\x05\x00\x00\x00\x01\xbe"
GOAWAY = b"\x00\x00\x08\x07\x00\x00\x00\x00\x00" + bytes(8)


def data(status: int, *, padding: int = 0) -> bytes:
    message = b"\x08" + bytes((status,)) if status else b""
    body = b"\x00" + struct.pack(">I", len(message)) + message
    if padding:
        body = bytes((padding,)) + body + bytes(padding)
    flags = b"\x08" if padding else b"\x00"
    return struct.pack(">I", len(body))[1:] + b"\x00" + flags + b"\x00\x00\x00\x01" + body


def frames(sent: bytes) -> list[tuple[int, int, int, bytes]]:
    """Return the (type, flags, stream, payload) of each frame."""
    parsed = []
    while sent:
        size = int.from_bytes(sent[:3], "big")
        parsed.append((sent[3], sent[4], int.from_bytes(sent[5:9], "big"), sent[9 : 9 + size]))
        sent = sent[9 + size :]
    return parsed


@pytest.mark.parametrize("service", ["", "my.Service", "s" * 300])
def test_request_is_one_call_that_names_the_service(service: str) -> None:
    sent = grpc_health.request("10.0.0.1:50051", service)
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
    assert sent.startswith(preface)
    settings, headers, body = frames(sent[len(preface) :])
    assert settings == (4, 0, 0, b"")
    assert headers[:3] == (1, 0x4, 1) and b"/grpc.health.v1.Health/Check" in headers[3]
    assert body[:3] == (0, 0x1, 1) and int.from_bytes(body[3][1:5], "big") == len(body[3]) - 5
    assert body[3].endswith(service.encode())


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        (SETTINGS + HEADERS + data(1) + TRAILERS, ""),
        (SETTINGS + SETTINGS_ACK + PING + HEADERS + data(1, padding=9) + TRAILERS, ""),
        (SETTINGS + HEADERS + data(2) + TRAILERS, "NOT_SERVING"),
        (SETTINGS + HEADERS + data(0) + TRAILERS, "UNKNOWN"),
        (SETTINGS + TRAILERS, "no health service"),
    ],
)
@pytest.mark.parametrize("size", [1, 7, 1000])
def test_response_is_parsed_with_any_chunk_size(answer: bytes, problem: str, size: int) -> None:
    reader, replies = grpc_health.HealthResponse(), b""
    pieces = [answer[start : start + size] for start in range(0, len(answer), size)]
    for piece in pieces:
        outcome = reader.feed(piece)
        replies += outcome.reply
        if outcome.done:
            break
    assert outcome.done and problem in outcome.problem and bool(problem) == bool(outcome.problem)
    assert replies.startswith(SETTINGS_ACK)


@pytest.mark.parametrize("answer", [GOAWAY, b"HTTP/1.1 400 Bad Request\r\n", b""])
def test_non_grpc_response_is_rejected(answer: bytes) -> None:
    with pytest.raises(grpc_health.BadGrpcResponse):
        grpc_health.HealthResponse().feed(answer)


@pytest.mark.parametrize(("status", "problem"), [(1, ""), (2, "NOT_SERVING")])
async def test_check_queries_the_server_and_acknowledges_its_settings(status: int, problem: str) -> None:
    client, server = trio.testing.memory_stream_pair()
    received = bytearray()

    async def serve() -> None:
        received.extend(await server.receive_some())
        await server.send_all(SETTINGS)
        received.extend(await server.receive_some())
        await server.send_all(HEADERS + data(status) + TRAILERS)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve)
        failure = await grpc_health.check(client, "10.0.0.1:50051", "")
    assert problem in failure and bool(problem) == bool(failure)
    assert received.startswith(b"PRI") and received.endswith(SETTINGS_ACK)


def test_oversized_response_is_rejected() -> None:
    answer = grpc_health.HealthResponse()
    head, rest = b"\x00\xff\xff\xff\xff", bytes(16_000)
    with pytest.raises(grpc_health.BadGrpcResponse):
        for body in (head, rest):
            answer.feed(struct.pack(">I", len(body))[1:] + b"\x00\x00\x00\x00\x00\x01" + body)
