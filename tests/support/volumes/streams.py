"""Worker sessions whose streams are served in this process by the workers' real handlers."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import msgspec
import trio

from orchestr8.errors import Orchestr8Error, Unavailable

Handler = Callable[[Any, Any, Any], Awaitable[None]]


class LocalSessions:
    """``nodes`` has the stream handlers of each connected node. ``calls`` lists each node, method and parameters."""

    def __init__(self, **nodes: dict[str, Handler]) -> None:
        self.nodes = nodes
        self.calls: list[tuple[str, str, dict[str, Any]]] = []

    @asynccontextmanager
    async def open_stream(self, node: str, method: str, params: dict[str, Any]) -> AsyncIterator[Any]:
        self.calls.append((node, method, params))
        if method not in self.nodes.get(node, {}):
            raise Unavailable(f"node {node} is not connected")
        messages: list[Any] = []

        async def send(message: Any) -> None:
            messages.append(_transmitted(message))

        async def receive() -> Any:
            await trio.lowlevel.checkpoint()
            if not messages:
                raise trio.EndOfChannel
            if isinstance(message := messages.pop(0), Orchestr8Error):
                raise message
            return message

        try:
            await self.nodes[node][method](None, _transmitted(params), SimpleNamespace(send=send))
        except Orchestr8Error as error:
            messages.append(error)
        yield SimpleNamespace(receive=receive)


def _transmitted(message: Any) -> Any:
    return msgspec.msgpack.decode(msgspec.msgpack.encode(message))
