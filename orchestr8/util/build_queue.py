"""Decides which builds may use a node, or the leader's room for fetched commits."""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import math
from collections.abc import Iterator
from typing import NamedTuple

import trio


class QueueLimits(NamedTuple):
    """How many builds may run at once: in total, of all previews, and of the previews of one namespace."""

    total: int
    previews: int
    previews_of_namespace: int


class WaitReason(enum.Enum):
    OWN_NAMESPACE = enum.auto()
    SIBLING_PREVIEWS = enum.auto()
    ALL_PREVIEWS = enum.auto()
    FULL = enum.auto()
    HEAD_START = enum.auto()  # the only wait that ends even if no other build does


@dataclasses.dataclass(eq=False, slots=True)
class QueuedBuild:
    """``preview_of`` is the production namespace of a preview, and otherwise "". Times are those of trio's clock."""

    namespace: str
    preview_of: str
    name: str
    queued_at: float
    started_at: float = math.inf

    @property
    def has_started(self) -> bool:
        return self.started_at != math.inf


class BuildQueue:
    """Runs one build of a namespace at a time. Production goes before previews, and namespaces take turns.

    Builds compete for memory, so a build leaves the latest one ``head_start_seconds`` to finish alone. It never waits
    longer than that unless one of the ``limits`` is reached.
    """

    def __init__(self, limits: QueueLimits, head_start_seconds: float = 0.0) -> None:
        self._limits = limits
        self._head_start_seconds = head_start_seconds
        self._waiting: list[QueuedBuild] = []
        self._running: list[QueuedBuild] = []  # in the order of their starts
        self._changed = trio.Event()

    def count_waiting(self, namespace: str) -> int:
        return sum(each.namespace == namespace for each in self._waiting)

    @contextlib.contextmanager
    def join(self, namespace: str, preview_of: str, name: str = "") -> Iterator[QueuedBuild]:
        """Hold a place in the queue, and then the build's slot, until the block ends."""
        build = QueuedBuild(namespace, preview_of, name, trio.current_time())
        self._waiting.append(build)
        self._dispatch()
        try:
            yield build
        finally:
            if build.has_started:
                self._running.remove(build)
                self._waiting.sort(key=lambda each: (each.preview_of or each.namespace) == (preview_of or namespace))
            else:
                self._waiting.remove(build)
            self._dispatch()
            self._wake_waiters()

    async def wait_for_start(self, build: QueuedBuild) -> None:
        """A cancelled call keeps the build's place."""
        while not build.has_started:
            with trio.move_on_at(math.inf if self._is_at_limit(build) else self._due_at(build)):
                await self._changed.wait()
            self._dispatch()

    def find_blockers(self, build: QueuedBuild) -> tuple[WaitReason, list[QueuedBuild]]:
        """Return why a build waits, and the running builds that it waits for, oldest first."""
        previews = [each for each in self._running if build.preview_of and each.preview_of]
        siblings = [each for each in previews if each.preview_of == build.preview_of]
        for reason, builds, limit in (
            (WaitReason.OWN_NAMESPACE, [each for each in self._running if each.namespace == build.namespace], 1),
            (WaitReason.SIBLING_PREVIEWS, siblings, self._limits.previews_of_namespace),
            (WaitReason.ALL_PREVIEWS, previews, self._limits.previews),
            (WaitReason.FULL, list(self._running), self._limits.total),
        ):
            if len(builds) >= limit:
                return reason, builds
        return WaitReason.HEAD_START, self._running[-1:]

    def _is_at_limit(self, build: QueuedBuild) -> bool:
        return self.find_blockers(build)[0] is not WaitReason.HEAD_START

    def _due_at(self, build: QueuedBuild) -> float:
        latest_start = self._running[-1].started_at if self._running else -math.inf
        return min(build.queued_at, latest_start) + self._head_start_seconds

    def _dispatch(self) -> None:
        while (build := self._choose_next()) is not None:
            self._waiting.remove(build)
            self._running.append(build)
            build.started_at = trio.current_time()
            self._wake_waiters()

    def _choose_next(self) -> QueuedBuild | None:
        allowed = [each for each in self._waiting if not self._is_at_limit(each)]
        due = [each for each in allowed if self._due_at(each) <= trio.current_time()]
        # A production build starts early rather than let a preview that has waited longer go first.
        production = (each for each in (*due, *allowed) if not each.preview_of)
        return next(production, due[0]) if due else None

    def _wake_waiters(self) -> None:
        self._changed.set()
        self._changed = trio.Event()
