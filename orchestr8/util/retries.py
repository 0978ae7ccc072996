"""Exponential backoff, the pauses of a poll, and a limit on the attempts of a write that may conflict. Pure."""

from __future__ import annotations

from typing import NamedTuple

from orchestr8.errors import AlreadyExists, Conflict, NotFound, Orchestr8Error

# A transaction fails with one of these if an object that it compares was changed, deleted or created meanwhile.
OUTDATED_VIEW = (Conflict, NotFound, AlreadyExists)
_DOUBLINGS_MAX = 64
_POLL_SECONDS_MIN, _POLLS_PER_WAIT = 0.01, 10


def poll_pause(waited_seconds: float, longest_seconds: float) -> float:
    """Return the pause before a condition is checked again, which lengthens the wait by at most a tenth."""
    return min(max(waited_seconds / _POLLS_PER_WAIT, _POLL_SECONDS_MIN), longest_seconds)


class Backoff(NamedTuple):
    """A delay that doubles after each failure."""

    first_seconds: float
    longest_seconds: float

    def after(self, failures: int) -> float:
        """Return the delay after this many failures in a row."""
        return self.following(self.first_seconds * 2.0 ** min(failures - 2, _DOUBLINGS_MAX))

    def following(self, previous_seconds: float) -> float:
        """Return the next delay. ``previous_seconds`` is 0 after the first failure."""
        return min(max(2 * previous_seconds, self.first_seconds), self.longest_seconds)


class Attempts:
    """Suppresses ``errors`` until the last attempt, which raises ``exhausted`` or else its own error.

    Put only the write in the block, so that a conflict which the decision raises is not retried::

        attempts = Attempts(5)
        while True:
            changed = decide(read())
            with attempts:
                return write(changed)
    """

    def __init__(
        self, limit: int, errors: tuple[type[Exception], ...] = (Conflict,), exhausted: Orchestr8Error | None = None
    ) -> None:
        self._remaining = limit
        self._errors = errors
        self._exhausted = exhausted

    def __enter__(self) -> None:
        self._remaining -= 1

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> bool:
        if not isinstance(error, self._errors):
            return False
        if self._remaining <= 0 and self._exhausted is not None:
            raise self._exhausted from error
        return self._remaining > 0
