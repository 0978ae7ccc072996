"""Helpers for waking tasks: a reusable event, aligned timers, and the pauses of a poll."""

from __future__ import annotations

import trio

from orchestr8.util.retries import poll_pause


def next_tick(period_seconds: float) -> float:
    """Return the next multiple of the period on trio's clock, whose origin differs between processes.

    Waking an idle process costs more than most of its periodic work, so periodic tasks align their wakeups.
    """
    return (trio.current_time() // period_seconds + 1) * period_seconds


class Poll:
    """The pauses of one wait for a condition. They are short at first, and grow to ``longest_seconds``."""

    def __init__(self, longest_seconds: float) -> None:
        self._longest_seconds, self._started = longest_seconds, trio.current_time()

    async def pause(self) -> None:
        await trio.sleep(poll_pause(trio.current_time() - self._started, self._longest_seconds))


class Wakeup:
    """An auto-resetting event. ``wait`` returns if ``set`` was called since its last return, so no signal is lost."""

    def __init__(self) -> None:
        self._event = trio.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self) -> None:
        await self._event.wait()
        self._event = trio.Event()
