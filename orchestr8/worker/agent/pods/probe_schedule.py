"""Decides when a probe runs, and whether its failure counts.

A probe runs once in each period. Until a new container first passes, extra attempts in between notice that moment
sooner. Only their success counts, so the container has as much time to start as its thresholds allow.

After a success, the next attempt moves to the nearest whole second. A node's probes then run in batches, which halves
their CPU time. The pause after a failure is never shortened.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable

import trio

from orchestr8.api.pods.pod import Probe
from orchestr8.util.retries import poll_pause

NORMAL_START_SECONDS = 60.0  # extra attempts end after this
_PAUSE_SECONDS_MIN = 0.02
_FIRST_EXEC_SECONDS_MAX = 1.0  # a container may declare a port that it never opens


def early_pause(age_seconds: float, spent_seconds: float) -> float:
    """Return the pause before an extra attempt. It grows with the time spent on probing, which slows costly probes."""
    if age_seconds >= NORMAL_START_SECONDS:
        return math.inf
    return max(_PAUSE_SECONDS_MIN, poll_pause(age_seconds, math.inf), spent_seconds)


class ProbeSchedule:
    """The times of one probe's attempts. There are extra ones while ``is_starting`` is true.

    An exec probe costs as much CPU time as a container's start. Its extra attempts therefore wait until
    ``may_be_serving()``, which is cheap.
    """

    def __init__(self, probe: Probe, may_be_serving: Callable[[], Awaitable[bool]], *, is_starting: bool) -> None:
        self._probe, self._may_be_serving = probe, may_be_serving
        self.is_starting = is_starting and (probe.success_threshold or 1) == 1
        self._began_at = trio.current_time() + (probe.initial_delay_seconds or 0)
        self._due_at = self._began_at + (_FIRST_EXEC_SECONDS_MAX if self.is_starting and probe.exec else 0)
        self._attempted_at: float | None = None
        self._spent_seconds, self._is_counted = 0.0, False
        self._has_passed = False  # the last attempt

    def record_success(self) -> None:
        self.is_starting, self._has_passed = False, True

    async def wait(self) -> bool:
        """Wait for the next attempt, and return whether its failure counts. Call this when an attempt has ended."""
        now, next_at = trio.current_time(), self._began_at
        if self._attempted_at is not None:
            self._spent_seconds += now - self._attempted_at
            self._due_at = now + (self._probe.period_seconds or 10) if self._is_counted else self._due_at
            if self._has_passed:
                self._due_at, self._has_passed = round(self._due_at), False
            next_at = self._next_extra_at()
        while next_at < self._due_at:
            await trio.sleep_until(next_at)
            if self._probe.exec is None or await self._may_be_serving():
                self._is_counted = self._attempted_at is None
                break
            next_at = self._next_extra_at()
        else:
            await trio.sleep_until(self._due_at)
            self._is_counted = True
        self._attempted_at = trio.current_time()
        return self._is_counted

    def _next_extra_at(self) -> float:
        now = trio.current_time()
        return now + early_pause(now - self._began_at, self._spent_seconds) if self.is_starting else math.inf
