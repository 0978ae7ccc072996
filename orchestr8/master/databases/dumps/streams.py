"""The parts that a dump flows through. Each waits for the next, so none holds more than a chunk."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

import trio

from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.apiserver.messages import ClientGone

Sink = Callable[[bytes], Awaitable[None]]
Source = Callable[[Sink], Awaitable[None]]  # returns only once it has delivered everything, and can be called again
_ERROR_CHARS, _OUTPUT_BYTES, _START_BYTES = 1_000, 32 << 20, 8


class ScriptFailed(BadRequest):
    def __init__(self, status: int, log: str) -> None:
        log = re.split("Error: (?:read|write) unixpacket", log)[0]  # podman complains if a script leaves input unread
        first = re.search(r"^(psql:\S* )?ERROR\b", log, re.MULTILINE)
        text = log[first.start() if first else 0 :].replace("psql:<stdin>:", "line ").strip()[:_ERROR_CHARS]
        super().__init__(text or f"the client exited with code {status}")
        self.status = status


class RunScript(Protocol):
    async def __call__(
        self, script: str, arguments: Sequence[str], source: Source, sink: Sink, *, on_log: Sink = ...
    ) -> str:
        """Run a script beside the database, and return the end of its log. Raises ScriptFailed or Unavailable."""


async def discard(_chunk: bytes) -> None:
    await trio.lowlevel.checkpoint()


async def no_input(_sink: Sink) -> None:
    await trio.lowlevel.checkpoint()


async def run_beside(main: Callable[[], Awaitable[None]], *helpers: Callable[[], Awaitable[None]]) -> None:
    """Run ``main`` to its end. The first failure, also of a helper, cancels the others and is raised."""
    failures: list[Exception] = []

    async def run(task: Callable[[], Awaitable[None]]) -> None:
        try:
            await task()
        except (Orchestr8Error, ClientGone) as error:
            failures.append(error)
        if failures or task is main:
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for task in (main, *helpers):
            nursery.start_soon(run, task)
    if failures:
        raise failures[0]


async def read_start(source: Source) -> bytes:
    """Return enough of the first bytes to recognize a format."""
    start = bytearray()

    async def collect(chunk: bytes) -> None:
        start.extend(chunk[:_START_BYTES])
        if len(start) >= _START_BYTES:
            scope.cancel()
        await trio.lowlevel.checkpoint()

    with trio.CancelScope() as scope:
        await source(collect)
    return bytes(start)


async def read_text(source: Source) -> str:
    """Return the output of a script that describes something. Raises BadRequest."""
    output = bytearray()

    async def collect(chunk: bytes) -> None:
        if len(output) <= _OUTPUT_BYTES:
            output.extend(chunk)

    await source(collect)
    if len(output) > _OUTPUT_BYTES:
        raise BadRequest("it has too many objects: use a dump in another format")
    return output.decode(errors="replace")
