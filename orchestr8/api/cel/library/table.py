"""Define what the tables of functions share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

Functions = dict[str, Callable[..., Any]]  # by signature


def succeeds(read: Callable[..., Any]) -> Callable[..., bool]:
    """Return the function that tells whether ``read`` takes its arguments, as ``isURL`` does for ``url``."""

    def test(*arguments: Any) -> bool:
        try:
            read(*arguments)
        except ValueError:
            return False
        return True

    return test


def comparisons(type_name: str) -> Functions:
    """Return the methods that compare two values of a type whose class has an order."""
    return {
        f"<{type_name}>.isLessThan({type_name}) bool": lambda one, other: one < other,
        f"<{type_name}>.isGreaterThan({type_name}) bool": lambda one, other: one > other,
        f"<{type_name}>.compareTo({type_name}) int": lambda one, other: (one > other) - (one < other),
    }
