"""Run blocking work in a thread that stays, and tell the task that waits for it through a pipe.

Trio's own way back from a thread goes through a task in between, which costs a write of the journal a turn of the event
loop on each master.
"""

from __future__ import annotations

import os
import queue
import threading
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import trio

T = TypeVar("T")


class WorkerThread:
    """Run one piece of work after another. Work that has begun is never cut short by a cancel."""

    def __init__(self, name: str) -> None:
        self._queue: queue.SimpleQueue[_Job | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._loop, name=name, daemon=True)
        self._jobs: list[_Job] = []  # as many as were ever under way at once
        self._free: list[_Job] = []

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._queue.put(None)
        self._thread.join()
        for job in self._jobs:
            job.close()

    async def run(self, work: Callable[[], T]) -> T:
        return await self.begin(work)()

    def begin(self, work: Callable[[], T]) -> Callable[[], Awaitable[T]]:
        """Start ``work``, and return a function that waits for its result; call that once."""
        if not self._free:
            self._jobs.append(_Job(self._free))
            self._free.append(self._jobs[-1])
        job = self._free.pop()
        job.work = work
        self._queue.put(job)
        return job.wait

    def _loop(self) -> None:
        while (job := self._queue.get()) is not None:
            job.run()


class _Job:
    """Carry one piece of work to the thread and its result back; then return to ``free`` to be used again."""

    work: Callable[[], Any]

    def __init__(self, free: list[_Job]) -> None:
        self._free = free
        self._readable, self._writable = os.pipe()
        self._ended: tuple[Any, BaseException | None] | None = None

    def run(self) -> None:
        try:
            self._ended = self.work(), None
        except BaseException as error:  # noqa: BLE001 - raised by ``wait``
            self._ended = None, error
        del self.work
        os.write(self._writable, b"\0")

    async def wait(self) -> Any:
        if self._ended is None:
            try:
                await trio.lowlevel.wait_readable(self._readable)
            except trio.Cancelled:  # it comes again at the caller's next checkpoint; a shield for each wait costs more
                with trio.CancelScope(shield=True):
                    await trio.lowlevel.wait_readable(self._readable)
        os.read(self._readable, 1)
        assert self._ended is not None
        (result, error), self._ended = self._ended, None
        self._free.append(self)
        if error is not None:
            raise error
        return result

    def close(self) -> None:
        trio.lowlevel.notify_closing(self._readable)
        os.close(self._readable)
        os.close(self._writable)
