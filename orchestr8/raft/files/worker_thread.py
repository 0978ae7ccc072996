"""A long-lived thread for blocking work, which wakes the waiting task through a pipe.

Trio's own mechanism returns from a thread through an intermediate task. That would add one iteration of the event loop
to every journal write on every master.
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
    """Runs jobs one at a time. Cancellation never interrupts a job that has started."""

    def __init__(self, name: str) -> None:
        self._queue: queue.SimpleQueue[_Job | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._loop, name=name, daemon=True)
        self._jobs: list[_Job] = []  # pool; grows to the peak number of concurrent jobs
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
        """Start ``work``. Return a function, to be called once, that waits for its result."""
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
    """A reusable slot that passes a function to the thread and its result back, then returns to ``free``."""

    work: Callable[[], Any]

    def __init__(self, free: list[_Job]) -> None:
        self._free = free
        self._readable, self._writable = os.pipe()
        self._outcome: tuple[Any, BaseException | None] | None = None

    def run(self) -> None:
        try:
            self._outcome = self.work(), None
        except BaseException as error:  # noqa: BLE001 - raised by ``wait``
            self._outcome = None, error
        del self.work
        os.write(self._writable, b"\0")

    async def wait(self) -> Any:
        if self._outcome is None:
            try:
                await trio.lowlevel.wait_readable(self._readable)
            except trio.Cancelled:  # raised again at the caller's next checkpoint; shielding every wait costs more
                with trio.CancelScope(shield=True):
                    await trio.lowlevel.wait_readable(self._readable)
        os.read(self._readable, 1)
        assert self._outcome is not None
        (result, error), self._outcome = self._outcome, None
        self._free.append(self)
        if error is not None:
            raise error
        return result

    def close(self) -> None:
        trio.lowlevel.notify_closing(self._readable)
        os.close(self._readable)
        os.close(self._writable)
