"""Ask one of many workers, so that one that is silent or of an older version holds up nobody and is named in words."""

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


class WorkerAnswer(Generic[Message]):
    """Iterates over a worker's messages. ``patience`` cancels the request unless the first of them comes in time."""

    def __init__(self, node: str, stream: WorkerStream, shape: type[Message], patience: trio.CancelScope) -> None:
        self.stream = stream
        self._node = node
        self._shape = shape
        self._patience = patience

    def __aiter__(self) -> WorkerAnswer[Message]:
        return self

    async def __anext__(self) -> Message:
        try:
            message = msgspec.convert(await self.stream.receive(), self._shape)
        except trio.EndOfChannel:
            raise StopAsyncIteration from None
        except (Forbidden, NotFound) as error:  # how a peer refuses a method that it has never heard of
            older = f"node {self._node}, or the master that it is connected to, runs an older version"
            raise OlderWorker(f"{older}: see `orchestr8 upgrade`") from error
        except msgspec.ValidationError as error:
            raise Unavailable(f"the answer of node {self._node} cannot be read: {error}") from error
        self._patience.deadline = math.inf
        return message


@asynccontextmanager
async def ask_worker(
    sessions: Sessions, node: str, method: str, params: dict[str, Any], shape: type[Message]
) -> AsyncIterator[WorkerAnswer[Message]]:
    """Open a stream to a worker for the length of the block. Raises Unavailable, and what the worker raises."""
    with trio.move_on_after(_FIRST_MESSAGE_SECONDS) as patience:
        async with sessions.open_stream(node, method, params) as stream:
            yield WorkerAnswer(node, stream, shape, patience)
    if patience.cancelled_caught:
        raise Unavailable(f"node {node} does not answer within {_FIRST_MESSAGE_SECONDS:.0f} s")
