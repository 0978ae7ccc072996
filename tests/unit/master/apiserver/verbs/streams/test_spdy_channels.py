"""Tests of exec and port-forward over plain SPDY, which kubectl used before 1.30."""

from __future__ import annotations

import json
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api import kinds
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.messages import AnyResponse, HttpError, Query, Request, SocketResponse
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.server import HttpServer
from orchestr8.master.apiserver.verbs.streams.commands import execute
from orchestr8.master.apiserver.verbs.streams.forward import forward
from tests.support.apiserver.fakes import FakeWorker, deps, state_with
from tests.support.apiserver.streams.commands import pod
from tests.support.apiserver.streams.forward import Echo, Kubectl

STREAMS = {"error": 1, "stdin": 3, "stdout": 5, "stderr": 7}


def request(
    query: str = "command=cat&stdin=true&stdout=true&stderr=true", offered: str = "v4.channel.k8s.io"
) -> Request:
    headers = {"x-stream-protocol-version": offered}
    return Request("POST", "/", Query.parse(query), headers, spdy=True)


async def ran(worker: FakeWorker, client: Kubectl, tell: Any) -> None:
    answer = await execute(
        deps(state_with(pod()), worker), ResourceTarget(kinds.by_name("Pod"), "x", "p", "exec"), request()
    )
    assert answer.subprotocol == "v4.channel.k8s.io"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(tell)
        with trio.fail_after(60):
            await answer.run(client)
        nursery.cancel_scope.cancel()


async def test_exec_uses_separate_streams_for_stdio_and_status(autojump_clock: MockClock) -> None:
    client = Kubectl()
    worker = FakeWorker({"channel": "stdout", "data": b"out"}, {"channel": "stderr", "data": b"err"}, quiet=True)
    worker.replies["stdin_closed"] = {"exit_code": 3}

    async def tell() -> None:
        for kind, stream in STREAMS.items():
            client.record(client.writer.open(stream, {"streamType": kind}))
        client.record(client.writer.data(3, b"typed"))
        client.record(client.writer.data(3, b"", last=True))

    await ran(worker, client, tell)
    assert worker.received == [{"channel": "stdin", "data": b"typed"}, {"stdin_closed": True}]
    assert (client.got[5], client.got[7]) == (b"out", b"err") and {1, 5, 7} <= client.ended
    assert json.loads(client.got[1])["details"]["causes"] == [{"reason": "ExitCode", "message": "3"}]


async def test_a_quick_command_waits_for_a_slow_client_to_open_its_streams(autojump_clock: MockClock) -> None:
    client, started_at = Kubectl(), trio.current_time()

    async def tell() -> None:
        for kind, stream in STREAMS.items():
            await trio.sleep(1)
            client.record(client.writer.open(stream, {"streamType": kind}))

    await ran(FakeWorker({"exit_code": 0}), client, tell)
    assert {1, 5, 7} <= client.ended and json.loads(client.got[1])["status"] == "Success"
    assert trio.current_time() - started_at == pytest.approx(len(STREAMS))


async def test_an_early_failure_waits_for_the_error_stream(autojump_clock: MockClock) -> None:
    client = Kubectl()

    async def tell() -> None:
        await trio.sleep(1)
        client.record(client.writer.open(1, {"streamType": "error"}))

    await ran(FakeWorker(failure=Unavailable("the node is away")), client, tell)
    assert json.loads(client.got[1])["message"] == "the node is away"


async def test_disconnect_or_protocol_error_terminates_the_exec(autojump_clock: MockClock) -> None:
    for last in (None, b"\x80\x09nonsense"):
        client = Kubectl()

        async def tell(client: Kubectl = client, last: bytes | None = last) -> None:
            client.record(client.writer.open(3, {"streamType": "stdin"}))
            if last is not None:
                client.record(last)
            client.leave()

        worker = FakeWorker(quiet=True)
        await ran(worker, client, tell)
        assert worker.closed


async def test_port_forward_works_over_plain_spdy(autojump_clock: MockClock) -> None:
    client, workers = Kubectl(), Echo()
    target = ResourceTarget(kinds.by_name("Pod"), "x", "p", "portforward")
    answer = await forward(deps(state_with(pod()), workers), target, request("", "portforward.k8s.io"))
    assert answer.subprotocol == "portforward.k8s.io"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(answer.run, client)
        client.open(0)
        client.say(0, b"hello", last=True)
        await client.until(lambda: {1, 3} <= client.ended)
        client.leave()
    assert client.got[3] == b"hello"
    with pytest.raises(HttpError, match="none of v9 is supported"):
        await forward(deps(state_with(pod()), workers), target, request("", "v9"))


async def test_the_connection_becomes_plain_bytes_after_101() -> None:
    async def run(socket: Any) -> None:
        while (data := await socket.receive()) is not None:
            await socket.send(data.upper())

    async def answer(asked: Request) -> AnyResponse:
        assert asked.spdy and asked.subprotocols == ("a", "b")
        return SocketResponse(run, "b")

    server = HttpServer(answer, lambda request: None, trio.Event())
    stream, at_server = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.serve, at_server)
        await stream.send_all(
            b"POST / HTTP/1.1\r\nHost: m\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\nContent-Length: 0\r\n"
            b"X-Stream-Protocol-Version: a\r\nX-Stream-Protocol-Version: b\r\n\r\nearly"
        )
        received = b""
        with trio.fail_after(20):
            while not received.endswith(b"EARLY"):
                received += await stream.receive_some()
            await stream.send_all(b"more")
            assert await stream.receive_some() == b"MORE"
            await stream.send_eof()
    head = received.lower()
    assert head.startswith(b"http/1.1 101 ") and b"x-stream-protocol-version: b" in head
