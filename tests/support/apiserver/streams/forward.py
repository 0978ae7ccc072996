"""Fake workers and WebSocket clients for tests of port forwarding."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import trio

from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.verbs.streams import spdy


class Echo:
    """Workers whose pods echo all data and close on the client's EOF. Connections to port 99 are refused."""

    def __init__(self) -> None:
        self.opened: list[tuple[str, str, dict[str, Any]]] = []
        self.open_now = self.most = 0
        self.hold = False

    @asynccontextmanager
    async def open_stream(self, node: str, method: str, params: dict[str, Any]) -> AsyncIterator[EchoStream]:
        self.opened.append((node, method, params))
        self.open_now += 1
        self.most = max(self.most, self.open_now)
        try:
            yield EchoStream(refused=params["port"] == 99)
        finally:
            self.open_now -= 1


class EchoStream:
    def __init__(self, *, refused: bool) -> None:
        self._refused = refused
        self._in, self._out = trio.open_memory_channel[bytes](64)

    async def send(self, value: bytes) -> None:
        await self._in.send(value)

    async def send_eof(self) -> None:
        await self._in.aclose()

    async def receive(self) -> bytes:
        if self._refused:
            await trio.lowlevel.checkpoint()
            raise Unavailable("connect to localhost:99 inside the pod: Connection refused")
        return await self._out.receive()


class Client:
    """An in-memory WebSocket client. ``record`` sends a message, and ``received`` lists the received messages."""

    def __init__(self) -> None:
        self.received: list[bytes] = []
        self._news = trio.Event()
        self._in, self._out = trio.open_memory_channel[bytes](1024)

    def record(self, message: bytes) -> None:
        self._in.send_nowait(message)

    def leave(self) -> None:
        self._in.close()

    async def receive(self) -> bytes | None:
        try:
            return await self._out.receive()
        except trio.EndOfChannel:
            return None

    async def send(self, message: bytes) -> None:
        await trio.lowlevel.checkpoint()
        self.received.append(message)
        self._news.set()
        self._news = trio.Event()

    async def until(self, holds: Any) -> None:
        with trio.fail_after(60):
            while not holds():
                await self._news.wait()


class Kubectl(Client):
    """A SPDY client that collects the data and state of each stream from the received frames."""

    def __init__(self) -> None:
        super().__init__()
        self.writer, self._reader = spdy.SpdyWriter(), spdy.SpdyReader()
        self.got: dict[int, bytes] = defaultdict(bytes)
        self.ended: set[int] = set()
        self.reset: set[int] = set()

    async def send(self, message: bytes) -> None:
        for event in self._reader.feed(message):
            match event:
                case spdy.Data():
                    self.got[event.stream] += event.data
                    self.ended |= {event.stream} if event.last else set()
                case spdy.Reset():
                    self.reset.add(event.stream)
        await super().send(message)

    def open(self, number: int, port: int = 80) -> None:
        """Open the streams 4n + 1 (error) and 4n + 3 (data), numbered as by kubectl."""
        for stream, kind in ((4 * number + 1, "error"), (4 * number + 3, "data")):
            self.record(self.writer.open(stream, {"streamType": kind, "port": str(port), "requestID": str(number)}))

    def say(self, number: int, data: bytes, *, last: bool = False) -> None:
        self.record(self.writer.data(4 * number + 3, data, last=last))
