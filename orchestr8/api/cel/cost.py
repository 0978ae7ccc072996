"""Track the cost of an evaluation and abort it at Kubernetes' per-expression limit.

A call costs one unit, as does each list item and every ten string characters that it reads or produces.
"""

from __future__ import annotations

from contextvars import ContextVar

LIMIT = 1_000_000
_CHARS_PER_UNIT = 10

_remaining: ContextVar[list[int]] = ContextVar("cost left")


class CostLimitExceeded(Exception):
    """Aborts an evaluation. It is not a ValueError, because ``||`` and ``exists`` can absorb those."""


def start() -> None:
    """Reset the budget for a new evaluation in this thread."""
    _remaining.set([LIMIT])


def spent() -> int:
    """Return the cost of the last evaluation in this thread."""
    return LIMIT - _remaining.get()[0]


def charge(units: int) -> None:
    remaining = _remaining.get()
    remaining[0] -= units
    if remaining[0] < 0:
        raise CostLimitExceeded


def charge_text(chars: int) -> None:
    charge(chars // _CHARS_PER_UNIT)


def traversal_cost(value: object) -> int:
    """Return the cost of traversing a string or list once."""
    if isinstance(value, str | bytes):
        return len(value) // _CHARS_PER_UNIT
    return len(value) if isinstance(value, list | tuple) else 0
