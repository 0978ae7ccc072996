"""Run blocking commands in threads that take turns with a simulation, and connect them to its masters.

Either one command or the event loop runs at any moment. Virtual time passes only while every command sleeps or waits
for a response, so neither the speed nor the load of the machine can change the outcome.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import functools
import io
import math
import queue
import sys
import threading
from collections.abc import Awaitable, Callable, Iterable, Iterator
from concurrent.futures import Future
from http.client import HTTPMessage
from typing import Any, ClassVar
from urllib.parse import unquote

import click
import trio

from orchestr8.cli.deps import BlockingClock
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientGone, Query, Request, StreamResponse
from orchestr8.util.clock import Clock
from tests.support.apiserver.local_api import ADMIN

_PATIENCE_SECONDS = 900
# CliRunner replaces these globals for as long as a command runs, so each command must get its own back.
_TERMINAL = [
    *((sys, name) for name in ("stdin", "stdout", "stderr")),
    *((click.termui, name) for name in ("visible_prompt_func", "hidden_prompt_func", "_getchar")),
    (click.utils, "should_strip_ansi"),
    (click._compat, "should_strip_ansi"),
    (click.formatting, "FORCED_WIDTH"),
]


def _read_terminal() -> list[Any]:
    return [getattr(owner, name) for owner, name in _TERMINAL]


def _swap_terminal(values: list[Any]) -> list[Any]:
    previous = _read_terminal()
    for (owner, name), value in zip(_TERMINAL, values, strict=True):
        setattr(owner, name, value)
    return previous


class Command:
    """A blocking function and its thread. ``running`` is the command whose turn it is, if any."""

    running: ClassVar[Command | None] = None

    def __init__(self, function: Callable[[], Any]) -> None:
        self.nursery: trio.Nursery  # for the command's requests
        self._function, self._outcome, self._ended = function, Future[Any](), trio.Event()
        self._calls: queue.SimpleQueue[tuple[Callable[[], Awaitable[Any]], Future[Any]] | None] = queue.SimpleQueue()
        self._waiting, self._terminal = trio.CancelScope(), _read_terminal()

    async def run(self) -> None:
        deadline = trio.current_time() + _PATIENCE_SECONDS
        async with trio.open_nursery() as self.nursery:
            call = self._take_turn(threading.Thread(target=self._call_function, daemon=True).start)
            try:
                while call is not None:
                    call = self._take_turn(await self._perform(*call, deadline))
            finally:
                while call is not None:  # the task was cancelled, but a thread cannot be abandoned
                    call = self._take_turn(functools.partial(call[1].set_exception, KeyboardInterrupt()))
            self.nursery.cancel_scope.cancel()
        self._ended.set()

    def interrupt(self) -> None:
        """Press Ctrl-C."""
        self._waiting.cancel()

    async def result(self) -> Any:
        await self._ended.wait()
        return self._outcome.result()

    def in_event_loop(self, work: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        """End the command's turn until ``work`` has finished. Call this from its thread."""
        self._calls.put((functools.partial(work, *arguments), outcome := Future[Any]()))
        return outcome.result()

    def _call_function(self) -> None:
        try:
            self._outcome.set_result(self._function())
        except BaseException as error:  # noqa: BLE001 - raised again by ``result``
            self._outcome.set_exception(error)
        self._calls.put(None)

    def _take_turn(self, resume: Callable[[], None]) -> tuple[Callable[[], Awaitable[Any]], Future[Any]] | None:
        """Block the event loop while the thread runs. Return what the thread waits for, or None if it has ended."""
        Command.running, outer = self, _swap_terminal(self._terminal)
        resume()
        call = self._calls.get()
        Command.running, self._terminal = None, _swap_terminal(outer)
        return call

    async def _perform(self, work: Callable[[], Awaitable[Any]], outcome: Future[Any], deadline: float) -> Any:
        """Return the function that resumes the thread with the outcome of ``work``."""
        try:
            with trio.fail_at(deadline), self._waiting:
                return functools.partial(outcome.set_result, await work())
        except Exception as error:  # noqa: BLE001 - raised again in the command's thread
            return functools.partial(outcome.set_exception, error)
        finally:
            self._waiting = trio.CancelScope()
        return functools.partial(outcome.set_exception, KeyboardInterrupt())


def _in_event_loop(work: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
    assert Command.running is not None
    return Command.running.in_event_loop(work, *arguments)


class LockstepClock(BlockingClock):
    """The simulation's time, as a command sees it."""

    def __init__(self, clock: Clock) -> None:
        self._virtual, self._epoch = trio.lowlevel.current_clock(), clock.now()
        self._started_at = trio.current_time()

    def monotonic_seconds(self) -> float:
        return self._virtual.current_time()

    def sleep(self, seconds: float) -> None:
        _in_event_loop(trio.sleep, seconds)

    def now(self) -> dt.datetime:
        return self._epoch + dt.timedelta(seconds=self.monotonic_seconds() - self._started_at)


class LockstepResponse(io.BufferedIOBase):
    """Replaces the response of http.client."""

    length = None

    def __init__(self, status: int, headers: Iterable[tuple[str, str]], chunks: Iterator[bytes]) -> None:
        self.status, self.headers, self._chunks = status, HTTPMessage(), filter(None, chunks)
        for name, value in headers:
            self.headers[name] = value

    def read1(self, size: int = -1) -> bytes:
        return next(self._chunks, b"")

    def read(self, size: int | None = -1) -> bytes:
        return b"".join(self._chunks)


class LockstepConnection:
    """Replaces a TLS socket with calls to a master's request handler. It breaks once ``closed`` is set."""

    def __init__(self, deps: ApiDeps, closed: trio.Event) -> None:
        assert Command.running is not None
        self._deps, self._closed, self._nursery = deps, closed, Command.running.nursery

    def send_request(
        self, method: str, path: str, headers: Iterable[tuple[str, str]], body: bytes | None
    ) -> LockstepResponse:
        bare, _, query = path.partition("?")
        fields = {name.lower(): value for name, value in headers}
        response = _in_event_loop(
            self._start, Request(method, unquote(bare), Query.parse(query), fields, body or b"", ADMIN)
        )
        is_stream = isinstance(response, StreamResponse)
        chunks = iter(lambda: _in_event_loop(self._receive), None) if is_stream else iter([response.body])
        return LockstepResponse(response.status, response.headers, chunks)

    def settimeout(self, seconds: float | None) -> None:
        """Do nothing: a command as a whole has a deadline."""

    def fileno(self) -> int:
        """Look closed, so that each request gets a new connection."""
        return -1

    def close(self) -> None:
        self._is_client_gone = True

    async def _start(self, request: Request) -> Any:
        if self._closed.is_set():
            raise ConnectionResetError
        self._is_client_gone = False
        sender, self._parts = trio.open_memory_channel[Any](math.inf)
        self._nursery.start_soon(self._serve, request, sender)
        return await self._receive()

    async def _receive(self) -> Any:
        try:
            return await self._parts.receive()
        except trio.EndOfChannel:
            raise ConnectionResetError from None

    async def _serve(self, request: Request, parts: trio.MemorySendChannel[Any]) -> None:
        """Send the response, then the chunks of a stream, and then None."""

        async def send(data: bytes) -> None:
            if self._is_client_gone:
                raise ClientGone
            await parts.send(data)

        async def respond() -> None:
            parts.send_nowait(response := await ApiHandler(self._deps).handle(request))
            if isinstance(response, StreamResponse):
                with contextlib.suppress(ClientGone):
                    await response.run(send)
            parts.send_nowait(None)
            nursery.cancel_scope.cancel()

        async with parts, trio.open_nursery() as nursery:
            nursery.start_soon(respond)
            await self._closed.wait()
            nursery.cancel_scope.cancel()
