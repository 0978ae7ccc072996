"""A clock that can derive the wall time from trio's clock, so that a simulation controls both.

Durations always come from ``monotonic_seconds()``. Wall time is only for values that people and other hosts read
(timestamps, certificates, cron). A step of the host's clock therefore never moves a timer.
"""

from __future__ import annotations

import datetime as dt
import time

import trio


class Clock:
    """Source of monotonic and wall time. Methods that read trio's clock work only inside trio's event loop."""

    def __init__(self, epoch_seconds: float | None = None) -> None:
        """``epoch_seconds`` is the wall time at trio's time 0 in a simulation. None uses the host's clock."""
        self._epoch_seconds = epoch_seconds

    @property
    def is_simulated(self) -> bool:
        """Return whether this is a simulation, whose runs would not be reproducible with threads."""
        return self._epoch_seconds is not None

    def monotonic_seconds(self) -> float:
        return trio.current_time()

    def processor_seconds(self) -> float:
        """Return this thread's CPU time. In a simulation, return trio's time, so that runs are reproducible."""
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
    """Truncate a time to whole seconds, the precision of Kubernetes' ``Time`` (unlike ``MicroTime``)."""
    return moment.replace(microsecond=0)
