"""Fill caches in small steps, so that a later computation that cannot yield does not block the event loop."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import structlog
import trio

from orchestr8.store.view import View
from orchestr8.util.clock import Clock

# The state can change between two steps, so a step may only fill caches whose entries are validated when they are read.
WarmUp = Callable[[View], Iterable[None]]
_SLICE_SECONDS = 0.01

_log = structlog.get_logger("orchestr8.controllers")


async def warm_up(steps: WarmUp, view: View, clock: Clock) -> float:
    """Run the steps, and yield to other tasks after each slice of CPU time. Return the CPU time that the steps used."""
    spent_seconds, started = 0.0, clock.processor_seconds()
    try:
        for _ in steps(view):
            if (seconds := clock.processor_seconds() - started) >= _SLICE_SECONDS:
                spent_seconds += seconds
                await trio.lowlevel.checkpoint()
                started = clock.processor_seconds()
    except Exception as error:  # noqa: BLE001 - the computation itself meets the same error and reports it
        _log.warning("cache warm-up failed", exc_info=error)
    return spent_seconds + clock.processor_seconds() - started
