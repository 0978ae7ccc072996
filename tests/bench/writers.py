"""Continuous writers that measure the longest gap between acknowledged writes.

Each writer sends its next write as soon as the previous one is acknowledged, and retries on errors. Failover time is
taken from the longest gap, so that a write acknowledged just before the signal takes effect does not shorten it.
"""

from __future__ import annotations

import http.client
import itertools
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager

from tests.cluster.api import Refused, until

# Opens a connection and yields a function that makes one write and waits for its acknowledgement.
Open = Callable[[], AbstractContextManager[Callable[[int], object]]]

_STEADY_WRITES = 20
_PAUSE_SECONDS = 0.1  # a longer gap counts as an outage
_LISTEN_SECONDS = 3.0  # if no such gap occurs within this time, there was no outage
_RETRY_SECONDS = 0.005


class Writers:
    """Writer threads. ``acked`` holds the ``time.monotonic()`` of every acknowledged write."""

    def __init__(self, opens: Sequence[Open]) -> None:
        self.acked: list[float] = []
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._write, args=(each,), daemon=True) for each in opens]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def longest_silence(self, since: float) -> tuple[float, float]:
        """Wait until writes are steady again, and return the (start, end) of the longest gap after ``since``."""

        def acked() -> list[float]:
            return [since, *sorted(at for at in self.acked if at > since)]

        def steady(times: list[float]) -> bool:
            ends = [b for a, b in itertools.pairwise(times) if b - a > _PAUSE_SECONDS]
            after = [at for at in times if not ends or at > ends[-1]]
            return len(after) > _STEADY_WRITES and (bool(ends) or time.monotonic() > since + _LISTEN_SECONDS)

        times = until("writes are answered again", acked, holds=steady, seconds=60)
        return max(itertools.pairwise(times), key=lambda pair: pair[1] - pair[0])

    def _write(self, opened: Open) -> None:
        while not self._stop.is_set():
            try:
                with opened() as write:
                    for number in itertools.count():
                        if self._stop.is_set():
                            return
                        write(number)
                        self.acked.append(time.monotonic())
            except (OSError, http.client.HTTPException, Refused):
                time.sleep(_RETRY_SECONDS)


@contextmanager
def writing(opens: Sequence[Open]) -> Iterator[Writers]:
    """Run the writers for the duration of the block, which starts once they are writing steadily."""
    writers = Writers(opens)
    try:
        until("writes are answered", lambda: len(writers.acked), holds=lambda count: count >= _STEADY_WRITES)
        yield writers
    finally:
        writers.stop()
