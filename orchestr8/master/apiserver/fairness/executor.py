"""Run requests step by step, in the order that queues.py determines.

The executor drives a request's coroutine from one wait to the next. After any wait (for the quorum, a webhook or a
lock), the request only resumes when it is its turn, and it yields that turn at its next wait. A waiting request
therefore holds nothing that others need, and the verb handlers do not have to know about scheduling.
"""

from __future__ import annotations

import types
from collections.abc import Callable, Coroutine, Generator
from contextvars import ContextVar
from typing import Any, TypeVar

import trio

from orchestr8 import limits
from orchestr8.errors import TooManyRequests
from orchestr8.master.apiserver.fairness.budget import current_budget
from orchestr8.master.apiserver.fairness.queues import FairQueues, QueuedRequest, RequestFlow

T = TypeVar("T")


class FairExecutor:
    """Executor of all requests on one master. Must be created inside trio.

    Steps are measured in CPU time with ``processor_seconds``. With wall-clock time, other processes on a busy host
    would use up the round's budget, and each write would end up in its own log entry instead of being batched.
    ``held_bytes`` is the memory that each account's requests have reserved (budget.py).
    """

    def __init__(self, processor_seconds: Callable[[], float]) -> None:
        self._processor_seconds = processor_seconds
        self.held_bytes: dict[str, int] = {}
        self._queues = FairQueues()
        self._is_in_step = False
        self._rounds = _Rounds()
        trio.lowlevel.add_instrument(self._rounds)

    async def run(self, flow: RequestFlow, work: Coroutine[Any, Any, T], *, refusable: bool = True) -> T:
        """Run ``work``, which handles one request. Raises TooManyRequests if it is rejected before it starts.

        If ``refusable`` is False, the request is exempt from the queue's length and time limits.
        """
        _current.set((self, flow))
        request = QueuedRequest(flow)
        try:
            self._queues.arrive(flow.user)
            try:
                if refusable and not self._queues.may_run(request, self._rounds.count):
                    await self._wait_for_first_turn(request)
                return await self.run_steps(request, work)
            finally:
                self._queues.leave(flow.user)
        finally:
            work.close()

    @types.coroutine
    def run_steps(self, request: QueuedRequest, work: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
        """Drive a coroutine, waiting for the request's turn before each step."""
        if self._is_in_step:  # the caller already takes turns, and two turns of one task could wait for each other
            return (yield from work.__await__())
        outcome, budget = None, current_budget.get()
        while True:
            while not self._queues.may_run(request, self._rounds.count):
                yield from self._wait(request, new=False).__await__()
            started, self._is_in_step = self._processor_seconds(), True
            try:
                waits_for = work.send(outcome)
            except StopIteration as end:
                result: T = end.value
                return result
            finally:
                seconds, self._is_in_step = self._processor_seconds() - started, False
                self._queues.finish_step(request, seconds)
                if budget is not None:
                    budget.charge_cpu(seconds)
                if self._queues.has_waiting:
                    self._wake_dispatched()
            outcome = yield waits_for

    def charge(self, flow: RequestFlow, seconds: float) -> None:
        self._queues.charge(flow, seconds)

    async def _wait_for_first_turn(self, request: QueuedRequest) -> None:
        """Wait for a new request's first turn. Raises TooManyRequests on timeout."""
        with trio.move_on_after(limits.HTTP_QUEUE_SECONDS) as scope:
            await self._wait(request, new=True)
        if scope.cancelled_caught:
            raise TooManyRequests("this master is overloaded with other requests: try again")

    async def _wait(self, request: QueuedRequest, *, new: bool) -> None:
        """Wait for the request's turn.

        A request that has already started cannot be cancelled here, because the result of its last wait must be
        delivered.
        """

        def withdraw(_: Any) -> trio.lowlevel.Abort:
            if not new:
                return trio.lowlevel.Abort.FAILED
            self._queues.withdraw(request)
            return trio.lowlevel.Abort.SUCCEEDED

        if not request.expected_seconds:
            self._queues.enqueue(request, new=new)
            self._wake_dispatched()
        if request.expected_seconds:  # already dispatched for the next round
            await trio.lowlevel.cancel_shielded_checkpoint()
        else:
            request.task = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(withdraw)
            request.task = None

    def _wake_dispatched(self) -> None:
        """Wake the requests whose next step may run now."""
        for request in self._queues.dispatch():
            if request.task is not None:
                trio.lowlevel.reschedule(request.task)


_current: ContextVar[tuple[FairExecutor, RequestFlow] | None] = ContextVar("requester", default=None)


async def run_fairly(work: Coroutine[Any, Any, T]) -> T:
    """Run ``work`` in the current request's flow, from a separate task or a stream that has not started waiting."""
    current = _current.get()
    if current is None:
        return await work
    executor, flow = current
    return await executor.run_steps(QueuedRequest(flow), work)


class TimeSlice:
    """Divides a long computation in the event loop into steps. Call ``pause_if_due`` between small units of work."""

    def __init__(self, processor_seconds: Callable[[], float]) -> None:
        self._processor_seconds = processor_seconds
        self._started = processor_seconds()

    async def pause_if_due(self) -> None:
        if self._processor_seconds() - self._started >= limits.HTTP_ROUND_SECONDS:
            await trio.lowlevel.checkpoint()
            self._started = self._processor_seconds()


def charge_requester(seconds: float) -> None:
    """Charge the current request and its client for CPU time that was spent in a thread."""
    if (budget := current_budget.get()) is not None:
        budget.charge_cpu(seconds)
    current = _current.get()
    if current is not None:
        executor, flow = current
        executor.charge(flow, seconds)


class _Rounds(trio.abc.Instrument):
    """Counter of trio's event loop iterations. In each one, every runnable task runs until its next wait."""

    def __init__(self) -> None:
        self.count = 0

    def before_io_wait(self, timeout: float) -> None:
        self.count += 1
