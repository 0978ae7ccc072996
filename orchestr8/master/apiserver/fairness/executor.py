"""Run requests step by step, in the order that queues.py decides.

A request's coroutine is driven from one wait to the next. Whatever it waited for (the quorum, a webhook, a lock), it
continues only when it is its turn, and it gives way when it waits again. So a request that waits holds nothing that
others need, and the verbs need to know nothing about this.
"""

from __future__ import annotations

import types
from collections.abc import Callable, Coroutine, Generator
from contextvars import ContextVar
from typing import Any, TypeVar

import trio

from orchestr8 import limits
from orchestr8.errors import TooManyRequests
from orchestr8.master.apiserver.fairness.queues import FairQueues, QueuedRequest, RequestFlow

T = TypeVar("T")


class FairExecutor:
    """Run all requests of one master. Create it where trio runs.

    Steps are measured by ``processor_seconds``. By the wall clock, a request on a busy host would fill a round with the
    time that other processes took, and every write would get a log entry of its own.
    """

    def __init__(self, processor_seconds: Callable[[], float]) -> None:
        self._processor_seconds = processor_seconds
        self._queues = FairQueues()
        self._rounds = _Rounds()
        trio.lowlevel.add_instrument(self._rounds)

    async def run(self, flow: RequestFlow, work: Coroutine[Any, Any, T], *, refusable: bool = True) -> T:
        """Run ``work``, which answers one request. Raises TooManyRequests when it was refused before it began.

        With ``refusable`` False, the request waits as long as necessary, in a queue of any length.
        """
        _current.set((self, flow))
        request = QueuedRequest(flow)
        try:
            self._queues.arrive(flow.user)
            try:
                if refusable and not self._queues.may_run(request, self._rounds.count):
                    await self._begin(request)
                return await self.run_steps(request, work)
            finally:
                self._queues.leave(flow.user)
        finally:
            work.close()

    @types.coroutine
    def run_steps(self, request: QueuedRequest, work: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
        """Drive a coroutine; before each step, wait until the request may compute."""
        outcome = None
        while True:
            while not self._queues.may_run(request, self._rounds.count):
                yield from self._wait(request, new=False).__await__()
            started = self._processor_seconds()
            try:
                waits_for = work.send(outcome)
            except StopIteration as end:
                result: T = end.value
                return result
            finally:
                self._queues.finish_step(request, self._processor_seconds() - started)
                if self._queues.has_waiting:
                    self._wake_dispatched()
            outcome = yield waits_for

    def charge(self, flow: RequestFlow, seconds: float) -> None:
        self._queues.charge(flow, seconds)

    async def _begin(self, request: QueuedRequest) -> None:
        """Wait for a new request's first step. Raises TooManyRequests when that takes too long."""
        with trio.move_on_after(limits.HTTP_QUEUE_SECONDS) as scope:
            await self._wait(request, new=True)
        if scope.cancelled_caught:
            raise TooManyRequests("this master has too much to do for others: try again")

    async def _wait(self, request: QueuedRequest, *, new: bool) -> None:
        """Wait until the request may compute.

        One that has begun cannot be cancelled here: its last wait has a result.
        """

        def withdraw(_: Any) -> trio.lowlevel.Abort:
            if not new:
                return trio.lowlevel.Abort.FAILED
            self._queues.withdraw(request)
            return trio.lowlevel.Abort.SUCCEEDED

        if not request.expected_seconds:
            self._queues.enqueue(request, new=new)
            self._wake_dispatched()
        if request.expected_seconds:  # it may run in the next round
            await trio.lowlevel.cancel_shielded_checkpoint()
        else:
            request.task = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(withdraw)
            request.task = None

    def _wake_dispatched(self) -> None:
        """Let the requests continue whose next step may run now."""
        for request in self._queues.dispatch():
            if request.task is not None:
                trio.lowlevel.reschedule(request.task)


_current: ContextVar[tuple[FairExecutor, RequestFlow] | None] = ContextVar("requester", default=None)


async def run_fairly(work: Coroutine[Any, Any, T]) -> T:
    """Run ``work`` for the current request in a task of its own, or for a stream before it waits for changes."""
    current = _current.get()
    if current is None:
        return await work
    executor, flow = current
    return await executor.run_steps(QueuedRequest(flow), work)


def charge_requester(seconds: float) -> None:
    """Charge the current request's client for time that was computed in a thread."""
    current = _current.get()
    if current is not None:
        executor, flow = current
        executor.charge(flow, seconds)


class _Rounds(trio.abc.Instrument):
    """Count the rounds of trio's loop: in each, every task that can continue runs until it waits again."""

    def __init__(self) -> None:
        self.count = 0

    def before_io_wait(self, timeout: float) -> None:
        self.count += 1
