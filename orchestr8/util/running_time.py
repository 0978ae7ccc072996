"""A timeout that does not count the time in which this process was stalled.

An ordinary timeout would blame a peer for a request that this process had no chance to send. One task counts for all
timeouts, because a task for each would cost as much as the request of a probe.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass

import trio

_STEP_SECONDS = 0.1
_STALL_SECONDS = 0.25  # the most that one step counts for


@dataclass(slots=True)
class _Countdown:
    seconds_left: float
    counted_at: float


# It is None while no task counts.
_timeouts = trio.lowlevel.RunVar[dict[trio.CancelScope, _Countdown] | None]("timeouts", default=None)


@contextlib.contextmanager
def move_on_after_running(seconds: float) -> Iterator[trio.CancelScope]:
    """Cancel the block once this process has run for ``seconds``, which must be a tenth of a second or more."""
    if (timeouts := _timeouts.get()) is None:
        _timeouts.set(timeouts := {})
        trio.lowlevel.spawn_system_task(_count, timeouts)
    with trio.CancelScope() as scope:
        timeouts[scope] = _Countdown(seconds, trio.current_time())
        try:
            yield scope
        finally:
            timeouts.pop(scope, None)


async def _count(timeouts: dict[trio.CancelScope, _Countdown]) -> None:
    while timeouts:
        await trio.sleep(min(_STEP_SECONDS, *(each.seconds_left for each in timeouts.values())))
        now = trio.current_time()
        for scope, each in list(timeouts.items()):
            each.seconds_left -= min(now - each.counted_at, _STALL_SECONDS)
            each.counted_at = now
            if each.seconds_left < 1e-6:
                del timeouts[scope]
                scope.cancel()
    _timeouts.set(None)
