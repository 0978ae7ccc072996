"""Fill a controller's caches in slices of CPU time, so that its next computation does not block the event loop."""

from __future__ import annotations

from collections.abc import Callable

import structlog
import trio

from orchestr8.master.controllers import WarmUp
from orchestr8.store.view import View
from orchestr8.util.clock import Clock

SLICE_SECONDS = 0.01  # CPU time that a warm-up or the watch uses before it yields
_WARM_UP_PASSES = 3
_WARM_UP_THREAD = trio.CapacityLimiter(1)  # a second caller waits, and then finds the result in the cache

_log = structlog.get_logger("orchestr8.controllers")


async def warm_up(steps: WarmUp, view: View, clock: Clock) -> float:
    """Run the steps, and yield to other tasks after each slice of CPU time. Return the CPU time that the steps used."""
    spent_seconds, started = 0.0, clock.processor_seconds()
    try:
        for _ in range(_WARM_UP_PASSES):  # a change during a long pass can leave the caches cold again
            has_yielded = False
            for work in steps(view):
                seconds = clock.processor_seconds() - started
                if work is not None:
                    spent_seconds += await _run_in_thread(work, clock)
                elif seconds >= SLICE_SECONDS:
                    await trio.lowlevel.checkpoint()
                else:
                    continue
                spent_seconds, started, has_yielded = spent_seconds + seconds, clock.processor_seconds(), True
            if not has_yielded:
                break
    except Exception as error:  # noqa: BLE001 - the computation itself meets the same error and reports it
        _log.warning("cache warm-up failed", exc_info=error)
    return spent_seconds + clock.processor_seconds() - started


async def _run_in_thread(work: Callable[[], object], clock: Clock) -> float:
    """Return the CPU time that ``work`` used."""

    def measure() -> float:
        started = clock.processor_seconds()
        work()
        return clock.processor_seconds() - started

    return measure() if clock.is_simulated else await trio.to_thread.run_sync(measure, limiter=_WARM_UP_THREAD)
