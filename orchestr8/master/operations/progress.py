"""The progress of long work, and the HTTP responses that report it.

Each line is a JSON object: any number of ``{"bytes", "total"}`` and ``{"step"}``, then ``{"result"}`` or ``{"error"}``.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import trio

from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.messages import ClientGone, Send, StreamResponse
from orchestr8.master.apiserver.statuses import status_of

_PROGRESS_SECONDS = 1.0


class Progress:
    """The latest progress of an operation. Reporting never blocks or fails, so a slow client cannot disturb it."""

    def __init__(self) -> None:
        self.line: dict[str, Any] = {"bytes": 0, "total": 0}
        self.has_begun = False

    async def report(self, done_bytes: int, total_bytes: int) -> None:
        self.line = {"bytes": done_bytes, "total": total_bytes}
        await trio.lowlevel.checkpoint()

    def step(self, text: str) -> None:
        self.line = {"bytes": self.line["bytes"], "step": text}
        self.has_begun = True


def progress_response(operation: Callable[[Progress], Awaitable[Any]]) -> StreamResponse:
    """Run work within the request, and send its progress every second. It is cancelled if the client disconnects."""

    async def run(send: Send) -> None:
        progress, last_lines = Progress(), list[Any]()

        async def send_progress(scope: trio.CancelScope) -> None:
            try:
                while True:
                    await trio.sleep(_PROGRESS_SECONDS)
                    with trio.CancelScope(shield=True):  # a half-sent line would corrupt the result that follows
                        await send(msgspec.json.encode(progress.line) + b"\n")
            except ClientGone:
                scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send_progress, nursery.cancel_scope)
            try:
                last_lines.append({"result": await operation(progress)})
            except Orchestr8Error as error:
                last_lines.append({"error": status_of(error)})
            nursery.cancel_scope.cancel()
        for line in last_lines:
            await send(msgspec.json.encode(line) + b"\n")

    return StreamResponse(run)
