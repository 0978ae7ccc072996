"""Run work in threads if it would delay heartbeats in the main thread: large inputs and user-defined rules.

Only pure functions may run here, because the state can change while a thread is running.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar
from weakref import WeakValueDictionary

import trio

from orchestr8 import limits
from orchestr8.errors import Invalid
from orchestr8.master.apiserver.fairness.budget import current_budget
from orchestr8.master.apiserver.fairness.executor import charge_requester

T = TypeVar("T")


class ThreadPool:
    """Threads that accounts take turns to use. An account gets one thread at a time, however many requests it sends.

    Work outside a request counts as one account.
    """

    def __init__(self, threads: int) -> None:
        self._threads = trio.CapacityLimiter(threads)
        self._turns = WeakValueDictionary[str, trio.CapacityLimiter]()

    async def run(self, work: Callable[[], T], *, abandon_on_cancel: bool = False) -> T:
        """Return ``work()``. Its CPU time is charged to the current request, even if it fails."""
        budget, seconds = current_budget.get(), 0.0
        turn = self._turns.setdefault(budget.account if budget is not None else "", trio.CapacityLimiter(1))

        def measured() -> T:
            nonlocal seconds
            started_seconds = time.thread_time()
            try:
                return work()
            finally:
                seconds = time.thread_time() - started_seconds

        try:
            return await trio.to_thread.run_sync(
                measured,
                limiter=_BothLimiters(turn, self._threads),  # type: ignore[arg-type]
                abandon_on_cancel=abandon_on_cancel,
            )
        finally:
            charge_requester(seconds)


class _BothLimiters:
    """Limiter for ``run_sync``, which releases it only when the thread has finished, even if it was abandoned."""

    def __init__(self, first: trio.CapacityLimiter, second: trio.CapacityLimiter) -> None:
        self._first, self._second = first, second

    async def acquire_on_behalf_of(self, borrower: object) -> None:
        await self._first.acquire_on_behalf_of(borrower)
        try:
            await self._second.acquire_on_behalf_of(borrower)
        except BaseException:
            self._first.release_on_behalf_of(borrower)
            raise

    def release_on_behalf_of(self, borrower: object) -> None:
        self._second.release_on_behalf_of(borrower)
        self._first.release_on_behalf_of(borrower)


_THREADS = ThreadPool(2)
_RULE_THREADS = ThreadPool(2)  # a separate pool, so that slow rules do not delay large requests


async def run_in_thread(work: Callable[[], T]) -> T:
    return await _THREADS.run(work)


async def run_in_thread_if_large(size_bytes: int, work: Callable[[], T]) -> T:
    """Return ``work()``, running it in a thread if its input is larger than HTTP_INLINE_BYTES."""
    return work() if size_bytes <= limits.HTTP_INLINE_BYTES else await _THREADS.run(work)


CheckCpuTime = Callable[[], None]


class RulesTooSlow(Invalid):
    """User-defined expressions have used up their CPU time."""


async def run_within_cpu_limit(evaluate: Callable[[CheckCpuTime], T], subject: str) -> T:
    """Evaluate user-defined expressions (rules, policies) in a thread, limited to RULES_CPU_SECONDS.

    ``evaluate`` receives a function to call between steps, which raises RulesTooSlow once the limit is exceeded.
    """

    def run() -> T:
        started_seconds = time.thread_time()  # thread CPU time, so that a busy host cannot make an object invalid

        def check_cpu_time() -> None:
            if time.thread_time() - started_seconds > limits.RULES_CPU_SECONDS:
                raise RulesTooSlow(
                    f"{subject} take more than {limits.RULES_CPU_SECONDS} s to evaluate: "
                    "make the object smaller or the expressions simpler"
                )

        return evaluate(check_cpu_time)

    return await _RULE_THREADS.run(run, abandon_on_cancel=True)
