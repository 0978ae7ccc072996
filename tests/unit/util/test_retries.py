"""Tests of backoff and of the limit on attempts."""

import pytest

from orchestr8.errors import Conflict, NotFound, Unavailable
from orchestr8.util.retries import Attempts, Backoff, poll_pause


def test_the_delay_doubles_up_to_its_limit():
    backoff = Backoff(10, 300)
    assert [backoff.after(failures) for failures in (0, 1, 2, 3, 5, 6, 10**6)] == [10, 10, 20, 40, 160, 300, 300]
    assert [backoff.following(seconds) for seconds in (0, 10, 160, 300)] == [10, 20, 300, 300]


def test_a_poll_slows_down_as_the_wait_grows():
    assert [poll_pause(waited, 0.5) for waited in (0, 0.05, 2, 60)] == [0.01, 0.01, 0.2, 0.5]


def write(attempts, *failures):
    remaining = list(failures)
    while True:
        with attempts:
            if remaining:
                raise remaining.pop(0)
            return "written"


def test_the_last_attempt_succeeds_or_raises():
    conflicts = [Conflict(f"conflict {number}") for number in range(3)]
    assert write(Attempts(3), *conflicts[:2]) == "written"
    with pytest.raises(Conflict, match="conflict 2"):
        write(Attempts(3), *conflicts)
    with pytest.raises(Unavailable, match="busy"):
        write(Attempts(3, exhausted=Unavailable("busy")), *conflicts)


def test_other_errors_are_not_retried():
    with pytest.raises(NotFound):
        write(Attempts(3, exhausted=Unavailable("busy")), NotFound("gone"))
