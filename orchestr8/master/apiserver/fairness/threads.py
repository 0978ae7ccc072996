"""Run work in threads if it would delay heartbeats in the main thread: large inputs and user-defined rules.

Only pure functions may run here, because the state can change while a thread is running.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

import trio

from orchestr8 import limits
from orchestr8.errors import Invalid
from orchestr8.master.apiserver.fairness.executor import charge_requester

T = TypeVar("T")
_THREADS = trio.CapacityLimiter(2)
_RULE_THREADS = trio.CapacityLimiter(2)  # a separate pool, so that slow rules do not delay large requests


async def run_in_thread_if_large(size_bytes: int, work: Callable[[], T]) -> T:
    """Return ``work()``, running it in a thread if its input is larger than HTTP_INLINE_BYTES.

    The time is charged to the client of the current request.
    """
    if size_bytes <= limits.HTTP_INLINE_BYTES:
        return work()

    def run() -> tuple[T, float]:
        started_seconds = time.thread_time()
        return work(), time.thread_time() - started_seconds

    result, seconds = await trio.to_thread.run_sync(run, limiter=_THREADS)
    charge_requester(seconds)
    return result


CheckCpuTime = Callable[[], None]


async def run_within_cpu_limit(evaluate: Callable[[CheckCpuTime], T], subject: str) -> T:
    """Evaluate user-defined expressions (rules, policies) in a thread, limited to RULES_CPU_SECONDS.

    ``evaluate`` receives a function to call between steps, which raises Invalid once the limit is exceeded.
    """

    def run() -> T:
        started_seconds = time.thread_time()  # thread CPU time, so that a busy host cannot make an object invalid

        def check_cpu_time() -> None:
            if time.thread_time() - started_seconds > limits.RULES_CPU_SECONDS:
                raise Invalid(
                    f"{subject} take more than {limits.RULES_CPU_SECONDS} s to evaluate: "
                    "make the object smaller or the expressions simpler"
                )

        return evaluate(check_cpu_time)

    return await trio.to_thread.run_sync(run, limiter=_RULE_THREADS, abandon_on_cancel=True)
