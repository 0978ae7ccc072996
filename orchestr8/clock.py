"""Read the wall time by trio's clock, so that a virtual clock moves both.

Durations always come from ``monotonic_seconds()``; wall time is only for what people and other hosts read
(timestamps, certificates, cron). A step of the host's clock therefore never moves a timer.
"""

from __future__ import annotations

import datetime as dt
import time

import trio


class Clock:
    """Read the time from trio's clock. It works only inside trio's loop."""

    def __init__(self, epoch_seconds: float | None = None) -> None:
        """Begin at ``epoch_seconds``, the wall time of trio's time 0 in a simulation. None follows the host's clock."""
        self._epoch_seconds = epoch_seconds

    def monotonic_seconds(self) -> float:
        return trio.current_time()

    def processor_seconds(self) -> float:
        """Return the processor time of this thread; in a simulation trio's time, so that a seed replays."""
        return time.thread_time() if self._epoch_seconds is None else trio.current_time()

    def now(self) -> dt.datetime:
        """Return the wall time as an aware UTC time with microseconds."""
        if self._epoch_seconds is None:
            return dt.datetime.fromtimestamp(time.time(), dt.UTC)
        return dt.datetime.fromtimestamp(self._epoch_seconds + trio.current_time(), dt.UTC)

    def unix_millis(self) -> int:
        """Return the wall time in milliseconds since 1970."""
        return int(1000 * (time.time() if self._epoch_seconds is None else self._epoch_seconds + trio.current_time()))


def to_seconds(moment: dt.datetime) -> dt.datetime:
    """Cut a time to whole seconds: Kubernetes' ``Time`` has no fraction, ``MicroTime`` keeps it."""
    return moment.replace(microsecond=0)
