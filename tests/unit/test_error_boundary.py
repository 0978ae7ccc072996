"""Tests of error boundaries, and of the checks that keep them from hiding bugs in tests."""

from __future__ import annotations

import pytest
import structlog
import trio

from orchestr8 import logs
from orchestr8.error_boundary import RETRY_SECONDS_MAX, ErrorBoundary, raising, run_with_restarts
from orchestr8.errors import Conflict, NotFound, Unavailable
from tests.simulation import steady
from tests.support.errors import check_logs


def test_report_names_the_error_but_does_not_quote_it(unexpected_errors):
    reports = []
    with ErrorBoundary("a task", reports.append):
        raise ExceptionGroup("", [ExceptionGroup("", [KeyError("password")])])
    assert reports == ["an internal error occurred in a task (KeyError); see the server's log for details"]
    assert unexpected_errors.take() == ["a task"]


def test_failing_report_is_confined_too(unexpected_errors):
    with ErrorBoundary("a task", lambda message: 1 / 0):
        raise KeyError
    assert unexpected_errors.take() == ["a task", "an error report"]


@pytest.mark.parametrize("boundary", [lambda: ErrorBoundary("a task"), lambda: raising(Conflict, "a task")])
async def test_cancellation_passes_even_together_with_an_error(boundary, unexpected_errors):
    with trio.CancelScope() as scope:
        scope.cancel()
        with boundary():
            try:
                await trio.lowlevel.checkpoint()
            except trio.Cancelled as cancelled:
                raise BaseExceptionGroup("", [cancelled, KeyError()]) from None
    assert scope.cancelled_caught and unexpected_errors.take() == ["a task"]
    with pytest.raises(KeyboardInterrupt), boundary():
        raise KeyboardInterrupt


@pytest.mark.parametrize(
    ("error", "raised"),
    [
        (NotFound("x"), NotFound),
        (ExceptionGroup("", [NotFound("x"), Unavailable("x")]), NotFound),
        (ExceptionGroup("", [NotFound("x"), KeyError()]), Conflict),
        (KeyError(), Conflict),
    ],
)
def test_only_unexpected_errors_are_converted(error, raised, unexpected_errors):
    with pytest.raises(raised), raising(Conflict, "a task"):
        raise error
    assert unexpected_errors.take() == (["a task"] if raised is Conflict else [])


async def test_restarts_back_off_and_start_over_after_a_long_run(autojump_clock, unexpected_errors):
    started, lifetimes = [], [0] * 8 + [3 * RETRY_SECONDS_MAX]

    async def work():
        started.append(trio.current_time())
        if lifetimes:
            await trio.sleep(lifetimes.pop(0))
            raise KeyError

    await run_with_restarts("a task", work)
    assert started == [0, 1, 3, 7, 15, 31, 63, 123, 183, 183 + 3 * RETRY_SECONDS_MAX + 1]
    assert len(unexpected_errors.take()) == 9


def test_simulation_fails_on_a_caught_error(unexpected_errors):
    async def life():
        with ErrorBoundary("a task"):
            raise KeyError

    with pytest.raises(AssertionError, match="unexpected error in a task"):
        steady.run(life, 1)
    assert unexpected_errors.take() == ["a task"]


def test_lab_fails_once_on_a_logged_error_and_shows_its_traceback(tmp_path, capsys, unexpected_errors):
    logs.configure(level="info", format="auto", journal=False, node="w1")
    try:
        with ErrorBoundary("a task") as boundary:
            raise KeyError
    finally:
        structlog.reset_defaults()
        structlog.contextvars.clear_contextvars()
    assert "see the log on w1" in boundary.message and unexpected_errors.take() == ["a task"]
    (tmp_path / "w1-worker.log").write_text(capsys.readouterr().err)
    with pytest.raises(AssertionError, match=r"w1-worker\.log: .*Traceback.*KeyError"):
        check_logs(tmp_path)
    check_logs(tmp_path)
