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
from orchestr8.raft.timeouts import patience_seconds

_scope: ContextVar[trio.CancelScope | None] = ContextVar("request", default=None)


class RequestDeadline:
    """Timeout for one request. Like trio.fail_after, the block raises trio.TooSlowError."""

    __slots__ = ("_patience_token", "_scope", "_token")

    def __enter__(self) -> None:
        self._scope = trio.CancelScope(relative_deadline=limits.HTTP_REQUEST_SECONDS).__enter__()
        self._token = _scope.set(self._scope)
        self._patience_token = patience_seconds.set(limits.NO_LEADER_SECONDS)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        patience_seconds.reset(self._patience_token)
        _scope.reset(self._token)
        self._scope.__exit__(kind, error, trace)
        if self._scope.cancelled_caught:
            raise trio.TooSlowError from None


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
