"""Tests of WebSockets: message reassembly in both directions, and a clean close from either side."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing
from wsproto import events

from orchestr8 import limits
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.messages import AnyResponse, ClientGone, ClientSocket, Request, SocketResponse
from orchestr8.master.apiserver.server import HttpServer
from tests.support.apiserver.websocket import Client


class Echo:
    """A server that echoes every message until it receives ``bye``. ``ended`` records how ``run`` exited."""

    def __init__(self) -> None:
        self.stopping = trio.Event()
        self.http = HttpServer(self._answer, lambda request: None, self.stopping)
        self.ended = ""
        self.done = trio.Event()

    async def _answer(self, request: Request) -> AnyResponse:
        assert request.upgrade
        return SocketResponse(self._run, request.subprotocols[0] if request.subprotocols else "")

    async def _run(self, socket: ClientSocket) -> None:
        try:
            while (message := await socket.receive()) is not None:
                if message == b"bye":
                    self.ended = "server"
                    return
                await socket.send(message)
            self.ended = "client"
        except ClientGone:
            self.ended = "gone"
        except trio.Cancelled:
            self.ended = "stopped"
            raise
        finally:
            self.done.set()


@asynccontextmanager
async def connected(echo: Echo, *subprotocols: str) -> AsyncIterator[Client]:
    stream, at_server = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(echo.http.serve, at_server)
        client = Client(stream)
        await client.send(events.Request(host="m1", target="/", subprotocols=list(subprotocols)))
        accepted = await client.receive()
        assert isinstance(accepted, events.AcceptConnection)
        assert accepted.subprotocol == (subprotocols[0] if subprotocols else None)
        yield client
        nursery.cancel_scope.cancel()


async def test_fragmented_messages_are_reassembled() -> None:
    async with connected(Echo(), "v5.channel.k8s.io") as client:
        await client.send(events.BytesMessage(data=b"one, ", message_finished=False))
        await client.send(events.Ping(payload=b"p"))
        await client.send(events.BytesMessage(data=b"two"))
        assert await client.receive() == events.Pong(payload=b"p")
        assert await client.message() == b"one, two"
        await client.send(events.TextMessage(data="text"))
        assert await client.message() == b"text"
        await client.send(events.BytesMessage(data=b"x" * 300_000))
        assert await client.message() == b"x" * 300_000


async def test_server_closes_with_1000_when_it_finishes() -> None:
    echo = Echo()
    async with connected(echo) as client:
        await client.send(events.BytesMessage(data=b"bye"))
        assert await client.closed() == 1000


async def test_client_can_initiate_the_close_handshake() -> None:
    echo = Echo()
    async with connected(echo) as client:
        await client.send(events.CloseConnection(code=1000))
        assert isinstance(await client.receive(), events.CloseConnection)
        await echo.done.wait()
    assert echo.ended == "client"


async def test_abrupt_client_disconnect_is_detected() -> None:
    echo = Echo()
    async with connected(echo) as client:
        await client.stream.aclose()
        with trio.fail_after(20):
            await echo.done.wait()
    assert echo.ended in ("client", "gone")


async def test_oversized_message_closes_with_1009() -> None:
    echo = Echo()
    async with connected(echo) as client:
        for _ in range(limits.HTTP_SOCKET_MESSAGE_BYTES // 65536 + 1):
            await client.send(events.BytesMessage(data=b"x" * 65536, message_finished=False))
        assert await client.closed() == 1009
        await echo.done.wait()


async def test_a_broken_frame_closes_the_socket(autojump_clock: object) -> None:
    echo = Echo()
    async with connected(echo) as client:
        await client.stream.send_all(b"\xff" * 40)
        assert await client.closed() == 1002
        await echo.done.wait()


async def test_shutdown_closes_with_1001() -> None:
    echo = Echo()
    async with connected(echo) as client:
        await trio.testing.wait_all_tasks_blocked()
        echo.stopping.set()
        echo.http.stop()
        assert await client.closed() == 1001
    assert echo.ended == "stopped"


@pytest.mark.parametrize("missing", ["Sec-WebSocket-Key", "Sec-WebSocket-Version", "Connection"])
async def test_an_improper_handshake_is_a_bad_request(missing: str) -> None:
    stream, at_server = trio.testing.memory_stream_pair()
    fields = {
        "Host": "m1",
        "Upgrade": "websocket",
        "Connection": "Upgrade",
        "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
        "Sec-WebSocket-Version": "13",
    }
    del fields[missing]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(Echo().http.serve, at_server)
        lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        await stream.send_all(f"GET / HTTP/1.1\r\n{lines}\r\n".encode())
        assert bytes(await stream.receive_some(65536)).startswith(b"HTTP/1.1 400")
        nursery.cancel_scope.cancel()


async def test_send_after_the_clients_close_frame_raises_client_gone() -> None:
    """The message and the close frame arrive in one read, so the echo is sent after the close was seen."""
    echo = Echo()
    async with connected(echo) as client:
        both = client.ws.send(events.BytesMessage(data=b"one")) + client.ws.send(events.CloseConnection(code=1000))
        await client.stream.send_all(both)
        with trio.fail_after(20):
            await echo.done.wait()
    assert echo.ended == "gone"


async def test_handler_error_closes_the_socket_with_1011() -> None:
    echo = Echo()

    async def fail(socket: ClientSocket) -> None:
        await socket.receive()
        raise Unavailable("the worker is gone")

    echo._run = fail  # type: ignore[method-assign]
    async with connected(echo) as client:
        await client.send(events.BytesMessage(data=b"x"))
        assert await client.closed() == 1011
