"""Query a worker with a timeout, and report clearly if it is unresponsive."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Generic

import trio

from orchestr8.errors import RemoteProtocolError, Unavailable
from orchestr8.rpc.methods import Params, Received, RpcStream, StreamOpener, TypedStream

_FIRST_MESSAGE_SECONDS = 5.0


class WorkerResponse(Generic[Received]):
    """Async iterator over a worker's messages. ``timeout`` cancels the request if the first message is late."""

    def __init__(self, node: str, stream: TypedStream[None, Received], timeout: trio.CancelScope) -> None:
        self.stream = stream
        self._node = node
        self._timeout = timeout

    def __aiter__(self) -> WorkerResponse[Received]:
        return self

    async def __anext__(self) -> Received:
        try:
            message = await self.stream.receive()
        except trio.EndOfChannel:
            raise StopAsyncIteration from None
        except RemoteProtocolError as error:
            raise Unavailable(f"invalid response from node {self._node}: {error}") from error
        self._timeout.deadline = math.inf
        return message


@asynccontextmanager
async def query_worker(
    sessions: StreamOpener, node: str, method: RpcStream[Params, None, Received], params: Params
) -> AsyncIterator[WorkerResponse[Received]]:
    """Open a stream to a worker for the duration of the block. Raises Unavailable or the worker's error."""
    with trio.move_on_after(_FIRST_MESSAGE_SECONDS) as timeout:
        async with method.open_on(sessions, node, params) as stream:
            yield WorkerResponse(node, stream, timeout)
    if timeout.cancelled_caught:
        raise Unavailable(f"node {node} did not respond within {_FIRST_MESSAGE_SECONDS:.0f} s")
