"""Let callers of the store wait for their answers, all under one timer.

A cancel scope for each write and read would cost as much as the rest of the store's work for it. So a caller notes when
its time is up, and one task wakes those whose time has come.

Two times count. The caller's deadline is that of its cancel scope. Its patience, if it has set one, is how long it
waits for a cluster that has no leader: a request of the API may take a minute on a busy host, but should not hang that
long when there is no quorum.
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

_ANSWER_SECONDS = 0.05  # reserved before the caller's deadline, so that it gets our answer and not its own timeout
_LOOK_AGAIN_SECONDS = 1.0  # whether there is still a leader, once a caller's patience is used up


class TimeLimit(NamedTuple):
    """Say when a caller gives up: at ``patient_until`` unless a leader works for it, at ``deadline`` in any case."""

    patient_until: float
    deadline: float


NO_LIMIT = TimeLimit(math.inf, math.inf)


def callers_limit() -> TimeLimit:
    """Return the current task's limit, which ends a little before its cancel scope."""
    now = trio.current_time()
    seconds = min(trio.current_effective_deadline() - now, limits.RPC_CALL_SECONDS_MAX)
    seconds = max(0.0, seconds - min(_ANSWER_SECONDS, seconds / 10))
    return TimeLimit(now + min(seconds, patience_seconds.get()), now + seconds)


class Answer(Generic[T]):
    """Hold what one task waits for. ``value`` exists once it ``is_set``."""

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
    """End the waits whose time is up, while ``run`` runs. ``has_leader`` tells whether a leader is at work."""

    def __init__(self, has_leader: Callable[[], bool]) -> None:
        self._has_leader = has_leader
        self._due: dict[Callable[[], None], float] = {}
        self._timer = trio.CancelScope()
        self._next = math.inf

    async def wait(self, answer: Answer[T], limit: TimeLimit) -> T:
        """Return the answer's value. Raise trio.TooSlowError when the limit comes first."""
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
                due = min(limit.deadline, trio.current_time() + _LOOK_AGAIN_SECONDS)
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
