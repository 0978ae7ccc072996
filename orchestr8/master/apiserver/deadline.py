"""Bound the time that one request may take, and extend it while an external server is asked.

A request has a minute, as in Kubernetes: a small host can be busy for long. Without a leader it is refused after a few
seconds already, so that its client can ask another master. A webhook has a timeout of its own, which users set: the
request's deadline moves by the time that the webhook takes.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import TracebackType

import trio

from orchestr8 import limits
from orchestr8.raft.waits import patience_seconds

_scope: ContextVar[trio.CancelScope | None] = ContextVar("request", default=None)


class RequestDeadline:
    """Bound one request like trio.fail_after: the block raises trio.TooSlowError."""

    __slots__ = ("_patience", "_scope", "_token")

    def __enter__(self) -> None:
        self._scope = trio.CancelScope(relative_deadline=limits.HTTP_REQUEST_SECONDS).__enter__()
        self._token = _scope.set(self._scope)
        self._patience = patience_seconds.set(limits.NO_LEADER_SECONDS)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        patience_seconds.reset(self._patience)
        _scope.reset(self._token)
        self._scope.__exit__(kind, error, trace)
        if self._scope.cancelled_caught:
            raise trio.TooSlowError from None


@contextmanager
def extend_deadline(seconds: float) -> Iterator[None]:
    """Extend the request's deadline by the time that this block takes, at most by ``seconds``."""
    scope, started = _scope.get(), trio.current_time()
    if scope is not None:
        scope.deadline += seconds
    try:
        yield
    finally:
        if scope is not None:
            scope.deadline -= max(0.0, seconds - (trio.current_time() - started))
