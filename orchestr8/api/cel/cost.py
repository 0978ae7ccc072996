"""Track the cost of an evaluation and abort it at Kubernetes' per-expression limit.

A call costs one unit, as does each list item and every ten string characters that it reads or produces. A million units
can take several seconds, so the evaluation also stops regularly to let its caller check the CPU time.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass

LIMIT = 1_000_000
_CHARS_PER_UNIT = 10
_UNITS_PER_CHECK = 1_000  # a few milliseconds


@dataclass(slots=True)
class _Budget:
    limit: int
    check_cpu_time: Callable[[], None]
    spent: int = 0
    next_check: int = 0


_budget: ContextVar[_Budget] = ContextVar("CEL budget")


class CostLimitExceeded(Exception):
    """Aborts an evaluation. It is not a ValueError, because ``||`` and ``exists`` can absorb those."""


def start(limit: int, check_cpu_time: Callable[[], None]) -> None:
    """Reset the budget for a new evaluation in this thread."""
    _budget.set(_Budget(limit, check_cpu_time))
    charge(0)


def spent() -> int:
    """Return the cost of the last evaluation in this thread."""
    return _budget.get().spent


def charge(units: int) -> None:
    budget = _budget.get()
    budget.spent += units
    if budget.spent >= budget.next_check:
        if budget.spent > budget.limit:
            raise CostLimitExceeded
        budget.check_cpu_time()
        budget.next_check = min(budget.spent + _UNITS_PER_CHECK, budget.limit + 1)


def check_cpu_time() -> None:
    """Check the CPU time now, before a step that can take much longer than its cost suggests."""
    _budget.get().check_cpu_time()


def charge_text(chars: int) -> None:
    charge(chars // _CHARS_PER_UNIT)


def traversal_cost(value: object) -> int:
    """Return the cost of traversing a string or list once."""
    if isinstance(value, str | bytes):
        return len(value) // _CHARS_PER_UNIT
    return len(value) if isinstance(value, list | tuple) else 0
