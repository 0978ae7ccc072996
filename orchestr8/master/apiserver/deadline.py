"""Bound the time that one request may take, and extend it while an external server is asked.

A request is answered within a few seconds, because everything it waits for belongs to the cluster. A webhook has a
timeout of its own, which users set: the request's deadline moves by the time that the webhook takes.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

import trio

_scope: ContextVar[trio.CancelScope | None] = ContextVar("request", default=None)


@contextmanager
def request_deadline(seconds: float) -> Iterator[None]:
    """Bound one request like trio.fail_after. Raises trio.TooSlowError."""
    with trio.CancelScope(relative_deadline=seconds) as scope:
        token = _scope.set(scope)
        try:
            yield
        finally:
            _scope.reset(token)
    if scope.cancelled_caught:
        raise trio.TooSlowError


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
