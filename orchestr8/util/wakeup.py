"""Helpers for waking tasks: a reusable event, and aligned timers for periodic tasks."""

from __future__ import annotations

import trio


def next_tick(period_seconds: float) -> float:
    """Return the next multiple of the period on trio's clock, whose origin differs between processes.

    Waking an idle process costs more than most of its periodic work, so periodic tasks align their wakeups.
    """
    return (trio.current_time() // period_seconds + 1) * period_seconds


class Wakeup:
    """An auto-resetting event. ``wait`` returns if ``set`` was called since its last return, so no signal is lost."""

    def __init__(self) -> None:
        self._event = trio.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self) -> None:
        await self._event.wait()
        self._event = trio.Event()
