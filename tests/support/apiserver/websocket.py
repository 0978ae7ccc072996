"""A minimal WebSocket client on a trio stream."""

from __future__ import annotations

import trio
import trio.testing
import wsproto
from wsproto import events


class Client:
    def __init__(self, stream: trio.abc.Stream) -> None:
        self.stream = stream
        self.ws = wsproto.WSConnection(wsproto.ConnectionType.CLIENT)

    async def send(self, event: events.Event) -> None:
        await self.stream.send_all(self.ws.send(event))

    async def receive(self) -> events.Event:
        while True:
            for event in self.ws.events():
                return event
            data = await self.stream.receive_some(65536)
            self.ws.receive_data(bytes(data) or None)

    async def closed(self) -> int:
        """Wait for the server's close frame, acknowledge it, and return its code."""
        event = await self.receive()
        assert isinstance(event, events.CloseConnection), event
        await self.send(event.response())
        return int(event.code)

    async def message(self) -> bytes:
        whole = b""
        while True:
            event = await self.receive()
            assert isinstance(event, events.BytesMessage), event
            whole += bytes(event.data)
            if event.message_finished:
                return whole
