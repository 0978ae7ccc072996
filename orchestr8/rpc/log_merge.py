"""Merges log lines by timestamp: from containers on a worker, and from workers on a master.

A source is *behind* while it reads its backlog. Those lines arrive in order, so the merger emits nothing until every
such source has a line buffered, and the output is sorted however slow a source is. A source that has caught up may stay
silent forever, so the merger does not wait for it. Its lines are delayed briefly instead, so that earlier lines from
other sources can overtake them.
"""

from __future__ import annotations

import heapq
import itertools
import math
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

import trio

from orchestr8 import limits
from orchestr8.api.pods.log_lines import LogLine
from orchestr8.util.wakeup import Wakeup

_LINE_OVERHEAD_BYTES = 200  # timestamp and names, so that empty lines count towards the buffer too


@dataclass(eq=False, slots=True)
class MergeSource:
    """The state of one source. Only its merger reads it."""

    is_behind: bool
    waiting_bytes: int = 0
    newest: float = -math.inf
    drained: Wakeup = field(default_factory=Wakeup)


class LogMerger:
    """Receives lines from sources and emits them in order. Each source has a bounded buffer."""

    def __init__(self, hold_seconds: float) -> None:
        self._hold_seconds = hold_seconds
        self._heap: list[tuple[float, int, LogLine, MergeSource]] = []
        self._arrivals = itertools.count()  # tie-breaker that keeps lines with equal timestamps in order
        self._sources: set[MergeSource] = set()
        self._awaited: set[MergeSource] = set()  # sources that are behind and have no line buffered
        self._held: deque[tuple[float, float]] = deque()  # release time, and the latest timestamp of the delayed lines
        self._due_up_to = -math.inf  # lines up to this timestamp are ready to be sent
        self._accepts_sources = True
        self._changed = Wakeup()

    def add(self, *, is_behind: bool) -> MergeSource:
        source = MergeSource(is_behind)
        self._sources.add(source)
        if is_behind:
            self._awaited.add(source)
        return source

    async def put(self, source: MergeSource, lines: Sequence[LogLine]) -> None:
        """Add lines, and wait while the source's buffer is full."""
        if not lines:
            return
        for line in lines:
            heapq.heappush(self._heap, (line.at, next(self._arrivals), line, source))
            source.waiting_bytes += _size(line)
        newest = max(line.at for line in lines)
        source.newest = max(source.newest, newest)
        self._awaited.discard(source)
        # the delay must not throttle a busy source
        if source.is_behind or source.waiting_bytes > limits.LOG_MERGE_BYTES:
            self._due_up_to = max(self._due_up_to, source.newest)
        else:
            self._held.append((trio.current_time() + self._hold_seconds, newest))
        self._changed.set()
        while source.waiting_bytes > limits.LOG_MERGE_BYTES:
            await source.drained.wait()

    def caught_up(self, source: MergeSource) -> None:
        source.is_behind = False
        self._awaited.discard(source)
        self._changed.set()

    def remove(self, source: MergeSource) -> None:
        """Remove a source that has finished. Its buffered lines are still sent."""
        self._sources.discard(source)
        self.caught_up(source)

    def finish(self) -> None:
        """Signal that no more sources will be added."""
        self._accepts_sources = False
        self._changed.set()

    async def run(
        self, send: Callable[[list[LogLine]], Awaitable[None]], on_live: Callable[[], Awaitable[None]]
    ) -> None:
        """Send lines until ``finish`` was called and the last source has finished.

        Call ``on_live`` once, after the backlog of the initial sources has been sent.
        """
        is_live = False
        while True:
            if lines := self._pop_ready_lines(trio.current_time()):
                await send(lines)
            elif not is_live and not any(source.is_behind for source in self._sources):
                is_live = True
                await on_live()
            elif not (self._accepts_sources or self._sources or self._heap):
                return
            else:
                with trio.move_on_at(self._held[0][0] if self._held else math.inf):
                    await self._changed.wait()

    def _pop_ready_lines(self, now: float) -> list[LogLine]:
        while self._held and self._held[0][0] <= now:
            self._due_up_to = max(self._due_up_to, self._held.popleft()[1])
        lines: list[LogLine] = []
        taken_bytes = 0
        while self._heap and self._heap[0][0] <= self._due_up_to and not self._awaited:
            _, _, line, source = heapq.heappop(self._heap)
            lines.append(line)
            taken_bytes += _size(line)
            source.waiting_bytes -= _size(line)
            source.drained.set()
            if source.is_behind and not source.waiting_bytes:
                self._awaited.add(source)
            if taken_bytes >= limits.LOG_MERGE_BYTES:
                break
        if not self._heap:  # otherwise one line from a clock that runs ahead would disable the delay
            self._due_up_to = -math.inf
        return lines


def _size(line: LogLine) -> int:
    return len(line.text) + _LINE_OVERHEAD_BYTES
