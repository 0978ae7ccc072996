"""Tests of how simple calls handle Podman's responses. tests/cluster/runtime makes them against a real Podman."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio

from orchestr8.worker.runtime.base import RuntimeUnavailable
from orchestr8.worker.runtime.client import PodmanClient, PodmanResponse

CHUNKED = b"HTTP/1.1 200 OK\r\nLibpod-API-Version: 4.3.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n[\r\n1\r\n]\r\n"


@pytest.fixture
async def listener(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[trio.SocketListener]:
    monkeypatch.chdir(tmp_path)  # the path of a socket must be short
    with trio.socket.socket(socket.AF_UNIX) as listening:
        await listening.bind("podman.sock")
        listening.listen()
        yield trio.SocketListener(listening)


async def respond(listener: trio.SocketListener, response: bytes, requests: list[bytes]) -> None:
    async with await listener.accept() as stream:
        requests.append(await stream.receive_some())
        await stream.send_all(response)


async def test_call_escapes_its_target_and_reads_a_chunked_response(
    listener: trio.SocketListener, nursery: trio.Nursery
) -> None:
    requests: list[bytes] = []
    nursery.start_soon(respond, listener, CHUNKED + b"0\r\n\r\n", requests)
    response = await PodmanClient("podman.sock").call("POST", "/images/a%2Fb c/tag", {"repo": "x&y"}, {"a": 1})
    assert response == PodmanResponse(200, b"[]", "4.3.1")
    assert requests[0].startswith(b"POST /v4.0.0/libpod/images/a%2Fb%20c/tag?repo=x%26y HTTP/1.1\r\n")
    assert requests[0].endswith(b'\r\n\r\n{"a":1}')


@pytest.mark.parametrize("response", [b"", b"nonsense\r\n\r\n", CHUNKED])
async def test_missing_or_truncated_response_is_an_error(
    listener: trio.SocketListener, nursery: trio.Nursery, response: bytes
) -> None:
    nursery.start_soon(respond, listener, response, [])
    with pytest.raises(RuntimeUnavailable, match="podman is not responding"):
        await PodmanClient("podman.sock").call("GET", "/containers/json")


async def test_cancelled_call_stays_connected_so_that_podman_finishes_it(listener: trio.SocketListener) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(PodmanClient("podman.sock").call, "POST", "/pods/create")
        stream = await listener.accept()
        await stream.receive_some()
        nursery.cancel_scope.cancel()
    async with stream:
        await stream.send_all(b"HTTP/1.1 204 No Content\r\n\r\n")  # this raises if the client has disconnected
        assert await stream.receive_some() == b""
