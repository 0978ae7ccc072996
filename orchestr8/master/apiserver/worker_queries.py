"""Query a worker with a timeout, and report clearly if it is unresponsive or runs an older version."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Generic, TypeVar

import msgspec
import trio

from orchestr8.errors import Forbidden, NotFound, OlderWorker, Unavailable
from orchestr8.master.apiserver.deps import Sessions, WorkerStream

Message = TypeVar("Message")
_FIRST_MESSAGE_SECONDS = 5.0


class WorkerResponse(Generic[Message]):
    """Async iterator over a worker's messages. ``timeout`` cancels the request if the first message is late."""

    def __init__(self, node: str, stream: WorkerStream, shape: type[Message], timeout: trio.CancelScope) -> None:
        self.stream = stream
        self._node = node
        self._shape = shape
        self._timeout = timeout

    def __aiter__(self) -> WorkerResponse[Message]:
        return self

    async def __anext__(self) -> Message:
        try:
            message = msgspec.convert(await self.stream.receive(), self._shape)
        except trio.EndOfChannel:
            raise StopAsyncIteration from None
        except (Forbidden, NotFound) as error:  # peers reject unknown methods with these errors
            older = f"node {self._node}, or the master that it is connected to, runs an older version"
            raise OlderWorker(f"{older}: see `orchestr8 upgrade`") from error
        except msgspec.ValidationError as error:
            raise Unavailable(f"invalid response from node {self._node}: {error}") from error
        self._timeout.deadline = math.inf
        return message


@asynccontextmanager
async def query_worker(
    sessions: Sessions, node: str, method: str, params: dict[str, Any], shape: type[Message]
) -> AsyncIterator[WorkerResponse[Message]]:
    """Open a stream to a worker for the duration of the block. Raises Unavailable or the worker's error."""
    with trio.move_on_after(_FIRST_MESSAGE_SECONDS) as timeout:
        async with sessions.open_stream(node, method, params) as stream:
            yield WorkerResponse(node, stream, shape, timeout)
    if timeout.cancelled_caught:
        raise Unavailable(f"node {node} did not respond within {_FIRST_MESSAGE_SECONDS:.0f} s")
