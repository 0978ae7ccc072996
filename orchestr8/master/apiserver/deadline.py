"""Request timeouts, which are extended while a webhook is being called.

As in Kubernetes, a request may take a minute, because a small host can stay busy for a long time. Without a leader it
fails after a few seconds, so that the client can try another master. Webhooks have their own user-configured timeouts,
so time spent in a webhook does not count towards the request's deadline.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import TracebackType

import trio

from orchestr8 import limits
from orchestr8.api.machinery.durations import UNIT_NANOS, split_duration
from orchestr8.errors import BadRequest, DeadlineExceeded, LimitExceeded
from orchestr8.master.apiserver.fairness.budget import Allowance, Budget, current_budget
from orchestr8.raft.timeouts import patience_seconds

_scope: ContextVar[trio.CancelScope | None] = ContextVar("request", default=None)
_MAX_NANOS = 2**63  # the range of Go's durations
_MAYBE_APPLIED = "a write may still have been applied, so check before retrying"


class RequestDeadline:
    """Timeout and budget of one request. The block raises DeadlineExceeded, or LimitExceeded for too much CPU time."""

    __slots__ = ("_budget", "_patience_token", "_scope", "_seconds", "_token")

    def __enter__(self) -> RequestDeadline:
        self._seconds: float = limits.HTTP_REQUEST_SECONDS
        self._budget: Budget | None = None
        self._scope = trio.CancelScope(relative_deadline=self._seconds).__enter__()
        self._token = _scope.set(self._scope)
        self._patience_token = patience_seconds.set(limits.NO_LEADER_SECONDS)
        return self

    def shorten(self, timeout: str) -> None:
        """Apply the ``timeout`` query parameter. As in Kubernetes, it cannot extend the deadline. Raises BadRequest."""
        parts = split_duration(timeout)
        nanos = sum(float(number) * UNIT_NANOS[unit] for number, unit in parts or ())
        if parts is None or nanos >= _MAX_NANOS:
            raise BadRequest(
                f'invalid timeout specified in the request URL: "{timeout[:64]}" is not a duration such as 30s'
            )
        if not timeout.startswith("-") and 0 < (seconds := nanos / 1e9) < self._seconds:
            self._scope.deadline -= self._seconds - seconds
            self._seconds = seconds

    def open_budget(self, user: str, allowance: Allowance, held: dict[str, int]) -> Budget:
        """Charge the rest of the block to a new budget. It stays current afterwards, so streams know their account."""
        self._budget = Budget(user, allowance, held, self._scope.cancel)
        current_budget.set(self._budget)
        return self._budget

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        patience_seconds.reset(self._patience_token)
        _scope.reset(self._token)
        if (budget := self._budget) is not None:
            budget.close()
        self._scope.__exit__(kind, error, trace)
        if not self._scope.cancelled_caught:
            if isinstance(error, trio.TooSlowError):
                raise self._timed_out() from None
        elif budget is not None and budget.is_out_of_cpu:
            raise LimitExceeded(
                f"the request exceeded the CPU time limit of {budget.allowance.cpu_seconds:g} s per request: split it "
                f"into smaller requests; {_MAYBE_APPLIED}"
            ) from None
        else:
            raise self._timed_out() from None

    def _timed_out(self) -> DeadlineExceeded:
        return DeadlineExceeded(f"the request timed out after {self._seconds:g} s; {_MAYBE_APPLIED}")


@contextmanager
def extend_deadline(seconds: float) -> Iterator[None]:
    """Extend the request's deadline by the duration of this block, up to ``seconds``."""
    scope, started = _scope.get(), trio.current_time()
    if scope is not None:
        scope.deadline += seconds
    try:
        yield
    finally:
        if scope is not None:
            scope.deadline -= max(0.0, seconds - (trio.current_time() - started))
