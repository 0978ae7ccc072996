"""Timeouts for all callers of the store, driven by one shared timer.

A cancel scope per read or write would cost as much as all the other work that the store does for it. Instead, each
caller registers its expiry time, and one task wakes the callers that have expired.

A caller has two limits. Its deadline is that of its cancel scope. Its patience, which is optional, is how long it waits
while the cluster has no leader. An API request may take a minute on a busy host, but should not hang for that long when
there is no quorum.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextvars import ContextVar
from typing import Generic, NamedTuple, TypeVar

import trio

from orchestr8 import limits

T = TypeVar("T")

patience_seconds: ContextVar[float] = ContextVar("patience", default=math.inf)

_DEADLINE_MARGIN_SECONDS = 0.05  # expire this much early, so that the caller gets our error and not its own timeout
_RECHECK_SECONDS = 1.0  # how often to check for a leader once a caller's patience has run out


class TimeLimit(NamedTuple):
    """When a caller gives up: at ``patient_until`` if there is no leader, and at ``deadline`` in any case."""

    patient_until: float
    deadline: float


NO_LIMIT = TimeLimit(math.inf, math.inf)


def callers_limit() -> TimeLimit:
    """Return the current task's limit, which expires shortly before its cancel scope."""
    now = trio.current_time()
    seconds = min(trio.current_effective_deadline() - now, limits.RPC_CALL_SECONDS_MAX)
    seconds = max(0.0, seconds - min(_DEADLINE_MARGIN_SECONDS, seconds / 10))
    return TimeLimit(now + min(seconds, patience_seconds.get()), now + seconds)


class Answer(Generic[T]):
    """A lightweight future that one task waits for. ``value`` exists once ``is_set`` is true."""

    __slots__ = ("is_set", "task", "value")
    value: T

    def __init__(self) -> None:
        self.is_set = False
        self.task: trio.lowlevel.Task | None = None

    def set(self, value: T) -> None:
        self.value, self.is_set = value, True
        self.wake()

    def wake(self) -> None:
        task, self.task = self.task, None
        if task is not None:
            trio.lowlevel.reschedule(task)

    def abort(self, _raise_cancel: object) -> trio.lowlevel.Abort:
        self.task = None
        return trio.lowlevel.Abort.SUCCEEDED


class Waits:
    """Expires waits while ``run`` is running. ``has_leader`` returns whether there is an active leader."""

    def __init__(self, has_leader: Callable[[], bool]) -> None:
        self._has_leader = has_leader
        self._due: dict[Callable[[], None], float] = {}
        self._timer = trio.CancelScope()
        self._next = math.inf

    async def wait(self, answer: Answer[T], limit: TimeLimit) -> T:
        """Return the answer's value. Raises trio.TooSlowError if the limit expires first."""
        due, wake = limit.patient_until, answer.wake
        while not answer.is_set:
            self._due[wake] = due
            if due < self._next:
                self._timer.deadline = self._next = due
            answer.task = trio.lowlevel.current_task()
            try:
                await trio.lowlevel.wait_task_rescheduled(answer.abort)
            finally:
                self._due.pop(wake, None)
            if not answer.is_set:
                if due >= limit.deadline or not self._has_leader():
                    raise trio.TooSlowError
                due = min(limit.deadline, trio.current_time() + _RECHECK_SECONDS)
        return answer.value

    async def run(self) -> None:
        while True:
            with self._timer:
                await trio.sleep_forever()
            now = trio.current_time()
            for wake in [wake for wake, due in self._due.items() if due <= now]:
                del self._due[wake]
                wake()
            self._next = min(self._due.values(), default=math.inf)
            self._timer = trio.CancelScope(deadline=self._next)
