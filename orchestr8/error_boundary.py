"""Confines an unexpected error to the object or request that caused it.

Users control objects and files, so any bug that they trigger would end the process again after each restart. Code that
handles one of them therefore runs inside a boundary, which logs the traceback and reports the failure. Cancellation
always passes through. Raft, the store and startup have no boundary, because a process cannot continue without them.

    raising              converts the error, for code that already reports and retries an expected error
    ErrorBoundary        suppresses the error, for one item of a periodic loop or for one connection
    RetryBackoff         also delays the item's next attempt, for a loop that any change can wake
    run_with_restarts    restarts a long-running task
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Awaitable, Callable, Hashable, Iterator
from types import TracebackType
from typing import NamedTuple, Self, TypeVarTuple

import structlog
import trio

from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.util.retries import Backoff

UNFORESEEN_ERROR = "UnforeseenError"  # event reason
LOG_PREFIX = "unexpected error in "
RETRY_SECONDS_MAX = 60.0
_BACKOFF = Backoff(1.0, RETRY_SECONDS_MAX)

Ts = TypeVarTuple("Ts")
Report = Callable[[str], object]


def log_error(task: str, error: Exception, context: dict[str, object]) -> None:
    """Log the traceback. Each kind of task has its own message, and therefore its own rate limit."""
    get_logger().error(LOG_PREFIX + task, exc_info=error, **context)


class ErrorBoundary:
    """A context manager that logs and suppresses any exception.

    ``task`` names the kind of work, and ``context`` identifies the item in the log. After a failure, ``message`` is the
    text for users, which is also passed to ``report``.
    """

    def __init__(self, task: str, report: Report | None = None, /, **context: object) -> None:
        self.message = ""
        self._task = task
        self._report = report
        self._context = context

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        failure, rest = error.split(Exception) if isinstance(error, BaseExceptionGroup) else (error, None)
        if not isinstance(failure, Exception):
            return False
        log_error(self._task, failure, self._context)
        self.message = _describe(self._task, failure)
        if self._report is not None:
            with ErrorBoundary("an error report", None, **self._context):  # it may read the offending object
                self._report(self.message)
        if rest is not None:
            raise rest from None
        return True


@contextlib.contextmanager
def raising(
    error_type: Callable[[str], Exception],
    task: str,
    expected: type[Exception] | tuple[type[Exception], ...] = Orchestr8Error,
    **context: object,
) -> Iterator[None]:
    """Let the ``expected`` errors through. Log any other error, and raise ``error_type`` in its place.

    If a nursery has wrapped only expected errors in a group, the first of them is raised.
    """
    with ErrorBoundary(task, None, **context) as boundary:
        try:
            yield
            return
        except expected as error:
            failure: BaseException = error
        except BaseExceptionGroup as group:
            others = group.split(expected)[1]
            if others is None:
                failure = _first_leaf(group)
            else:
                raise others from None
    raise error_type(boundary.message) if boundary.message else failure


class _Retry(NamedTuple):
    delay_seconds: float
    at: float


class RetryBackoff:
    """Exponential backoff for each item of a loop. An item is forgotten once it has stopped failing."""

    def __init__(self) -> None:
        self._retries: dict[Hashable, _Retry] = {}

    def retry_at(self, key: Hashable) -> float:
        """Return the earliest time of the item's next attempt, on trio's clock."""
        return self._retries[key].at if key in self._retries else -math.inf

    def is_due(self, key: Hashable) -> bool:
        return self.retry_at(key) <= trio.current_time()

    def attempt(self, key: Hashable, task: str, report: Report | None = None, /, **context: object) -> ErrorBoundary:
        """Return a boundary whose failure doubles the item's delay."""

        def record(message: str) -> None:
            now = trio.current_time()
            self._retries = {each: retry for each, retry in self._retries.items() if now < retry.at + RETRY_SECONDS_MAX}
            before = self._retries.get(key)
            seconds = _BACKOFF.following(before.delay_seconds if before else 0)
            self._retries[key] = _Retry(seconds, now + seconds)
            if report is not None:
                report(message)

        return ErrorBoundary(task, record, **context)


async def run_with_restarts(
    task: str, work: Callable[[*Ts], Awaitable[object]], *arguments: *Ts, report: Report | None = None
) -> None:
    """Run ``work`` until it returns. After an error, start it again with backoff."""
    backoff = RetryBackoff()
    while True:
        with backoff.attempt(task, task, report):
            await work(*arguments)
            return
        await trio.sleep_until(backoff.retry_at(task))


def _describe(task: str, error: Exception) -> str:
    """Omit the error's own text, which may quote a Secret or another namespace's object."""
    bound = structlog.contextvars.get_contextvars()
    log = f"the log on {bound['node']}" if bound.get("node") else "the server's log"
    return f"an internal error occurred in {task} ({type(_first_leaf(error)).__name__}); see {log} for details"


def _first_leaf(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
