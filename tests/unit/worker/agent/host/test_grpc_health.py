"""Tests of the gRPC probe against a real gRPC server, and against servers that misbehave."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from collections.abc import Iterator

import pytest
import trio

from orchestr8.worker.agent.host import grpc_health
from orchestr8.worker.agent.host.base import ProbeFailed
from tests import ROOT
from tests.support.ports import free_port

SETTINGS = b"\x00\x00\x00\x04\x00\x00\x00\x00\x00"
PING = b"\x00\x00\x08\x06\x00\x00\x00\x00\x0012345678"
GOAWAY = b"\x00\x00\x08\x07\x00\x00\x00\x00\x00" + bytes(8)
BROKEN_HEADERS = b"\x00\x00\x01\x01\x05\x00\x00\x00\x01\xbe"


@pytest.fixture(scope="module")
def ports() -> Iterator[list[int]]:
    command = [sys.executable, "-m", "tests.support.grpc_health_server"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=ROOT) as server:
        yield [int(port) for port in server.stdout.readline().split()]


@pytest.mark.parametrize("service", ["", "shop.Cart"])
async def test_serving_service_passes(ports: list[int], service: str) -> None:
    await grpc_health.check("127.0.0.1", ports[0], service)


@pytest.mark.parametrize(
    ("service", "problem"),
    [
        ("stopping", "responded with 'NOT_SERVING'"),
        ("starting", "responded with 'UNKNOWN'"),
        ("other", "does not know the requested service"),
        ("locked", "PermissionDenied desc = log in first"),
        ("verbose", "too long"),
    ],
)
async def test_other_answers_fail_with_the_reason(ports: list[int], service: str, problem: str) -> None:
    with pytest.raises(ProbeFailed, match=problem):
        await grpc_health.check("127.0.0.1", ports[0], service)


async def test_server_without_a_health_service_fails(ports: list[int]) -> None:
    with pytest.raises(ProbeFailed, match="no health service"):
        await grpc_health.check("127.0.0.1", ports[1], "")


async def test_closed_port_fails() -> None:
    with pytest.raises(ProbeFailed, match="refused"):
        await grpc_health.check("127.0.0.1", free_port(), "")


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        (b"", "closed the connection"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "Unavailable"),
        (SETTINGS + GOAWAY, "Unavailable"),
        (SETTINGS + BROKEN_HEADERS, "the connection to .* failed"),
        (SETTINGS + 3_000 * PING, "too long"),
    ],
    ids=["nothing", "HTTP/1.1", "goaway", "broken headers", "flood"],
)
async def test_server_that_does_not_speak_grpc_fails(nursery: trio.Nursery, answer: bytes, problem: str) -> None:
    async def serve(stream: trio.SocketStream) -> None:
        with contextlib.suppress(trio.BrokenResourceError):
            await stream.send_all(answer)
            await stream.send_eof()
            async for _ in stream:
                pass

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(trio.serve_listeners, serve, [listener])
    with pytest.raises(ProbeFailed, match=problem):
        await grpc_health.check("127.0.0.1", listener.socket.getsockname()[1], "")
