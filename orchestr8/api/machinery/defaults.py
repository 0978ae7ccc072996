"""Fill in omitted fields from the kind's defaults and from values that the server assigned earlier.

Defaults are applied to every object that a client sends, before validation. Defaulting is idempotent.
"""

from __future__ import annotations

from typing import Any, TypeVar

from orchestr8.api import kinds
from orchestr8.api.fields import ApiStruct

S = TypeVar("S", bound=ApiStruct)


def apply_defaults(obj: S) -> S:
    """Return ``obj`` with every default filled in. Objects of kinds without defaults are returned as they are."""
    kind = kinds.find_by_class(type(obj))
    if kind is None or kind.defaults is None:
        return obj
    completed: S = kind.defaults(obj)
    return completed


def carry_over(old: Any, new: S) -> S:
    """Return ``new`` with the values that the server assigned to ``old`` and that ``new`` leaves out.

    Apply the defaults first.
    """
    kind = kinds.find_by_class(type(new))
    if kind is None or kind.carry_over is None:
        return new
    completed: S = kind.carry_over(old, new)
    return completed
