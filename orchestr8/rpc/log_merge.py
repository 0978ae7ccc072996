"""Merge lines of several logs by their time: on a worker those of containers, on a master those of workers.

A source is *behind* while it reads what was written earlier. Those lines come in order, so nothing passes until each
such source has a line waiting: the result is sorted, however slow one of them is. A source that has caught up may be
silent for ever, so nobody waits for it. Its lines are held for a moment instead, in which earlier ones can overtake.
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
from orchestr8.wakeup import Wakeup

_LINE_OVERHEAD_BYTES = 200  # its time and names, so that empty lines fill a buffer too


@dataclass(eq=False, slots=True)
class MergeSource:
    """Holds the state of one source; only its merger reads it."""

    is_behind: bool
    waiting_bytes: int = 0
    newest: float = -math.inf
    drained: Wakeup = field(default_factory=Wakeup)


class LogMerger:
    """Takes lines from sources and hands them on in order. Each source has a bounded buffer."""

    def __init__(self, hold_seconds: float) -> None:
        self._hold_seconds = hold_seconds
        self._heap: list[tuple[float, int, LogLine, MergeSource]] = []
        self._arrivals = itertools.count()  # keeps lines of the same time in their order
        self._sources: set[MergeSource] = set()
        self._awaited: set[MergeSource] = set()  # behind, and without a line
        self._held: deque[tuple[float, float]] = deque()  # until when, and the newest time among these lines
        self._due_up_to = -math.inf  # lines up to this time need no more holding
        self._takes_sources = True
        self._changed = Wakeup()

    def add(self, *, is_behind: bool) -> MergeSource:
        source = MergeSource(is_behind)
        self._sources.add(source)
        if is_behind:
            self._awaited.add(source)
        return source

    async def put(self, source: MergeSource, lines: Sequence[LogLine]) -> None:
        """Take lines, and wait while the source has too many waiting."""
        if not lines:
            return
        for line in lines:
            heapq.heappush(self._heap, (line.at, next(self._arrivals), line, source))
            source.waiting_bytes += _size(line)
        newest = max(line.at for line in lines)
        source.newest = max(source.newest, newest)
        self._awaited.discard(source)
        if source.is_behind or source.waiting_bytes > limits.LOG_MERGE_BYTES:  # holding must not slow a flood down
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
        """Note that a source has ended. Its lines that wait are still handed on."""
        self._sources.discard(source)
        self.caught_up(source)

    def finish(self) -> None:
        """Note that no source will be added."""
        self._takes_sources = False
        self._changed.set()

    async def run(
        self, send: Callable[[list[LogLine]], Awaitable[None]], on_live: Callable[[], Awaitable[None]]
    ) -> None:
        """Send lines until the last source has ended after ``finish``. Call ``on_live`` once, when all is sent that
        the first sources were behind with."""
        is_live = False
        while True:
            if lines := self._take(trio.current_time()):
                await send(lines)
            elif not is_live and not any(source.is_behind for source in self._sources):
                is_live = True
                await on_live()
            elif not (self._takes_sources or self._sources or self._heap):
                return
            else:
                with trio.move_on_at(self._held[0][0] if self._held else math.inf):
                    await self._changed.wait()

    def _take(self, now: float) -> list[LogLine]:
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
        if not self._heap:  # else one line of a clock that is ahead would end all holding
            self._due_up_to = -math.inf
        return lines


def _size(line: LogLine) -> int:
    return len(line.text) + _LINE_OVERHEAD_BYTES
