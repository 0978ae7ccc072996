"""Tests of port-forward as kubectl and other clients use it, with a fake worker in place of the pod."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.messages import ClientGone, HttpError, Query, Request
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.verbs.streams import spdy
from orchestr8.master.apiserver.verbs.streams.forward import SPDY_TUNNEL, forward
from tests.support.apiserver.fakes import FakeWorker, deps, state_with
from tests.support.apiserver.streams.commands import pod
from tests.support.apiserver.streams.forward import Client, Echo, Kubectl


def request(offered: str = SPDY_TUNNEL, query: str = "", upgrade: bool = True) -> Request:
    return Request(
        "GET", "/", Query.parse(query), {"sec-websocket-protocol": offered} if offered else {}, upgrade=upgrade
    )


TARGET = ResourceTarget(kinds.by_name("Pod"), "x", "p", "portforward")


@asynccontextmanager
async def forwarding(client: Client, workers: Any, asked: Request) -> AsyncIterator[trio.Event]:
    """Forward until the block ends; the event is set when the server has closed the WebSocket."""
    answer = await forward(deps(state_with(pod()), workers), TARGET, asked)
    closed = trio.Event()

    async def run() -> None:
        await answer.run(client)
        closed.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        yield closed
        client.leave()
        with trio.fail_after(60):
            await closed.wait()


async def test_kubectl_connections_are_forwarded_concurrently(autojump_clock: MockClock) -> None:
    client, workers = Kubectl(), Echo()
    async with forwarding(client, workers, request()):
        for number in range(3):
            client.open(number, 8000 + number)
            client.say(number, b"hello %d " % number)
        for number in range(3):
            client.say(number, b"there", last=True)
        await client.until(lambda: {1, 3, 5, 7, 9, 11} <= client.ended)
    assert [client.got[4 * number + 3] for number in range(3)] == [b"hello %d there" % number for number in range(3)]
    assert [client.got[4 * number + 1] for number in range(3)] == [b"", b"", b""]
    assert [params["port"] for _, _, params in workers.opened] == [8000, 8001, 8002]
    assert workers.opened[0] == ("w1", "pod.port_forward", {"uid": "u-1", "port": 8000})


async def test_refused_connection_is_reported_on_the_error_stream(autojump_clock: MockClock) -> None:
    client = Kubectl()
    async with forwarding(client, Echo(), request()):
        client.open(0, 99)
        await client.until(lambda: {1, 3} <= client.ended)
    assert b"error forwarding port 99: connect to localhost:99" in client.got[1]


async def test_data_stream_reset_closes_the_connection_and_the_error_stream(autojump_clock: MockClock) -> None:
    client, workers = Kubectl(), Echo()
    async with forwarding(client, workers, request()):
        client.open(0)
        client.say(0, b"x")
        await client.until(lambda: client.got[3] == b"x")
        client.record(client.writer.reset(3, spdy.CANCEL))
        await client.until(lambda: 1 in client.ended)
        assert workers.open_now == 0


async def test_connections_over_the_limit_are_queued(autojump_clock: MockClock) -> None:
    client, workers = Kubectl(), Echo()
    number = limits.PORT_FORWARD_CONNECTIONS + 4
    async with forwarding(client, workers, request()):
        for each in range(number):
            client.open(each)
        await trio.testing.wait_all_tasks_blocked()
        assert workers.open_now == limits.PORT_FORWARD_CONNECTIONS
        for each in range(number):
            client.say(each, b"x", last=True)
        await client.until(lambda: len(client.ended) == 2 * number)
    assert workers.most == limits.PORT_FORWARD_CONNECTIONS


async def test_streams_with_an_invalid_type_or_port_are_reset(autojump_clock: MockClock) -> None:
    client, workers = Kubectl(), Echo()
    async with forwarding(client, workers, request()):
        client.record(client.writer.open(1, {"streamtype": "other", "port": "80", "requestid": "0"}))
        client.record(client.writer.open(3, {"streamtype": "data", "port": "70000", "requestid": "0"}))
        await client.until(lambda: client.reset == {1, 3})
    assert workers.opened == []


async def test_client_disconnect_closes_its_connections(autojump_clock: MockClock) -> None:
    client, workers = Kubectl(), Echo()
    async with forwarding(client, workers, request()):
        client.open(0)
        client.say(0, b"x")
        await client.until(lambda: client.got[3] == b"x")
    assert workers.open_now == 0


@pytest.mark.parametrize("over_spdy", [True, False])
async def test_client_disconnect_during_a_response_is_not_an_error(over_spdy: bool, autojump_clock: MockClock) -> None:
    class Vanishing(Kubectl):
        async def send(self, message: bytes) -> None:
            if message.endswith(b"answer"):
                raise ClientGone

    client, workers = Vanishing(), Echo()
    async with forwarding(
        client, workers, request() if over_spdy else request("v4.channel.k8s.io", "ports=80")
    ) as closed:
        if over_spdy:
            client.open(0)
            client.say(0, b"answer")
        else:
            client.record(b"\x00answer")
        await closed.wait()
    assert len(workers.opened) == 1 and workers.open_now == 0


async def test_a_third_stream_of_one_connection_is_refused(autojump_clock: MockClock) -> None:
    client, workers = Kubectl(), Echo()
    async with forwarding(client, workers, request()):
        client.open(0)
        client.record(client.writer.open(5, {"streamtype": "data", "port": "80", "requestid": "0"}))
        client.say(0, b"x")
        await client.until(lambda: client.reset == {5} and client.got[3] == b"x")
    assert len(workers.opened) == 1


async def test_protocol_violation_closes_the_socket(autojump_clock: MockClock) -> None:
    client, workers = Kubectl(), Echo()
    async with forwarding(client, workers, request()) as closed:
        client.open(0)
        client.record(b"\x80\x09nonsense")
        with trio.fail_after(60):
            await closed.wait()
    assert workers.open_now == 0


async def test_pings_are_answered(autojump_clock: MockClock) -> None:
    client = Kubectl()
    async with forwarding(client, Echo(), request()):
        client.record(client.writer.ping(9))
        await client.until(lambda: client.received == [spdy.SpdyWriter().ping(9)])


@pytest.mark.parametrize("offered", ["v4.channel.k8s.io", "v5.channel.k8s.io", ""])
async def test_channel_protocol_gives_each_port_two_channels(offered: str, autojump_clock: MockClock) -> None:
    client, workers = Client(), Echo()
    async with forwarding(client, workers, request(offered, "ports=80,99&ports=81")):
        await client.until(lambda: len(client.received) >= 7)
        assert client.received[:6] == [
            bytes((channel, port, 0)) for channel, port in enumerate((80, 80, 99, 99, 81, 81))
        ]
        assert client.received[6].startswith(b"\x03error forwarding port 99: ")
        client.record(b"\x00one")
        client.record(b"\x04two")
        await client.until(lambda: {b"\x00one", b"\x04two"} <= set(client.received))
    assert workers.open_now == 0


async def test_closing_the_last_channel_closes_the_socket(autojump_clock: MockClock) -> None:
    client = Client()
    async with forwarding(client, Echo(), request("v5.channel.k8s.io", "ports=80")) as closed:
        client.record(b"\x00data")
        client.record(b"\xff\x00")
        with trio.fail_after(60):
            await closed.wait()
    assert b"\x00data" in client.received


@pytest.mark.parametrize(
    ("asked", "of", "error", "message"),
    [
        (request(upgrade=False), pod(), HttpError, "port-forward requires a WebSocket"),
        (request("v1.other"), pod(), HttpError, "none of v1.other is supported"),
        (request("v4.channel.k8s.io"), pod(), BadRequest, "ports is required"),
        (request("v4.channel.k8s.io", "ports=http"), pod(), BadRequest, "ports=http"),
        (request("v4.channel.k8s.io", "ports=0"), pod(), BadRequest, "ports=0"),
        (request("v4.channel.k8s.io", "ports=0655360"), pod(), BadRequest, "ports=0655360"),
        (request(), pod(phase="Pending"), BadRequest, "pod is not running. Current status=Pending"),
        (request(), pod(node=None), BadRequest, "does not have a host assigned"),
    ],
)
async def test_invalid_port_forward_is_rejected_with_a_reason(
    asked: Request, of: Any, error: Any, message: str
) -> None:
    with pytest.raises(error, match=message):
        await forward(deps(state_with(of), FakeWorker()), TARGET, asked)
