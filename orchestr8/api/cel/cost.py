"""Count the work of one evaluation, and end it at Kubernetes' limit for one expression.

A call costs one unit, and so do an item of a list and ten characters of a text that it reads or makes.
"""

from __future__ import annotations

from contextvars import ContextVar

LIMIT = 1_000_000
_CHARS_PER_UNIT = 10

_left: ContextVar[list[int]] = ContextVar("cost left")


class BudgetSpent(Exception):
    """End an evaluation. This is no ValueError, which ``||`` and ``exists`` may get over."""


def start() -> None:
    """Give the evaluation that begins in this thread its whole budget."""
    _left.set([LIMIT])


def spent() -> int:
    """Return what the last evaluation in this thread has cost."""
    return LIMIT - _left.get()[0]


def charge(units: int) -> None:
    left = _left.get()
    left[0] -= units
    if left[0] < 0:
        raise BudgetSpent


def charge_text(chars: int) -> None:
    charge(chars // _CHARS_PER_UNIT)


def of_value(value: object) -> int:
    """Return what it costs to go through a text or a list once."""
    if isinstance(value, str | bytes):
        return len(value) // _CHARS_PER_UNIT
    return len(value) if isinstance(value, list | tuple) else 0
