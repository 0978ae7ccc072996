"""Limits the CPU time in which a child process interprets a user's files. It uses a signal, so daemons must not."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterator

from orchestr8.errors import BadRequest


class CpuBudget:
    """The CPU time that all blocks of ``interpreting`` share. The parent's deadline backs it up."""

    def __init__(self, seconds: float) -> None:
        self._limit_seconds = self._left_seconds = seconds

    @contextlib.contextmanager
    def interpreting(self, file_name: str) -> Iterator[None]:
        """Interrupt the block with BadRequest when the budget is used up, even inside a regular expression."""

        def interrupt(*_: object) -> None:
            raise BadRequest(
                f"interpreting {file_name} exceeded the limit of {self._limit_seconds:g} s of CPU time: use fewer or "
                "simpler patterns, or build from a directory with fewer files"
            )

        signal.signal(signal.SIGPROF, interrupt)
        signal.setitimer(signal.ITIMER_PROF, self._left_seconds)
        try:
            yield
        finally:
            self._left_seconds = signal.setitimer(signal.ITIMER_PROF, 0)[0] or 1e-6  # 0 would disable the timer
