"""Wake tasks: one that waits for work, and periodic ones together."""

from __future__ import annotations

import trio


def next_tick(period_seconds: float) -> float:
    """Return the next multiple of a whole number of seconds on trio's clock, whose zero differs between processes.

    To wake an idle process costs more than most of what it then does, so its periodic tasks share their wake-ups.
    """
    return (trio.current_time() // period_seconds + 1) * period_seconds


class Wakeup:
    """``wait`` returns once ``set`` has been called since it last returned, so that nothing in between is missed."""

    def __init__(self) -> None:
        self._event = trio.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self) -> None:
        await self._event.wait()
        self._event = trio.Event()
