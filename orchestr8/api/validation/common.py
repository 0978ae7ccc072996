"""Validation helpers shared by many kinds: string syntax, quantities, list sizes, conditions and immutability."""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterator, Mapping, Sequence, Sized
from typing import Any, TypeVar

from orchestr8.api.machinery import quantity
from orchestr8.api.meta import Condition
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import Syntax

T = TypeVar("T")
_REASON = re.compile(r"[A-Za-z](?:[A-Za-z0-9_,:]*[A-Za-z0-9_])?")


def check_text(errors: FieldErrors, path: str, text: str | None, check: Syntax, *, optional: bool = False) -> None:
    """Check the syntax of a string, which is required unless ``optional`` is set."""
    if not text:
        if not optional:
            errors.required(path)
    elif problem := check(text):
        errors.invalid(path, text, problem)


def check_length(errors: FieldErrors, path: str, text: str | None, most_bytes: int) -> None:
    if text is not None and len(text.encode()) > most_bytes:
        errors.too_long(path, most_bytes)


def check_amount(errors: FieldErrors, path: str, text: str | None, *, signed: bool = False) -> None:
    if text is not None and (not quantity.is_valid(text) or (quantity.parse(text) < 0 and not signed)):
        errors.invalid(path, text, "must be a quantity of 0 or more, such as 64Mi")


def check_count(errors: FieldErrors, path: str, items: Sized, most: int) -> None:
    if len(items) > most:
        errors.too_many(path, len(items), most)


def enumerate_paths(
    errors: FieldErrors, path: str, items: Sequence[T], most: int | None = None
) -> Iterator[tuple[str, T]]:
    """Yield each item with its path. If there are more than ``most`` items, report that and yield nothing."""
    if most is not None and len(items) > most:
        errors.too_many(path, len(items), most)
    else:
        yield from ((f"{path}[{index}]", item) for index, item in enumerate(items))


def check_unique(errors: FieldErrors, path: str, value: Hashable, seen: set[Any]) -> None:
    """Report the value as a duplicate if it is in ``seen``, then add it to ``seen``."""
    if value in seen:
        errors.duplicate(path, value)
    seen.add(value)


def check_unchanged(errors: FieldErrors, fields: Mapping[str, tuple[Any, Any]]) -> None:
    """Report changes to immutable fields. ``fields`` maps each path to its old and new value."""
    for path, (before, after) in fields.items():
        if before != after:
            errors.invalid(path, after, "field is immutable")


def check_conditions(errors: FieldErrors, path: str, conditions: Sequence[Condition], most: int | None = None) -> None:
    types: set[str] = set()
    for item_path, condition in enumerate_paths(errors, path, conditions, most):
        check_unique(errors, f"{item_path}.type", condition.type, types)
        check_text(errors, f"{item_path}.type", condition.type, syntax.qualified_name)
        errors.one_of(f"{item_path}.status", condition.status, ("True", "False", "Unknown"), optional=False)
        errors.at_least(f"{item_path}.observedGeneration", condition.observed_generation, 0)
        if condition.last_transition_time is None:
            errors.required(f"{item_path}.lastTransitionTime")
        check_text(errors, f"{item_path}.reason", condition.reason, _reason)


def driver_name(text: str) -> str:
    """Check the name of a storage or device driver: a short subdomain that may contain upper case letters."""
    return "must be no more than 63 characters" if len(text) > 63 else syntax.subdomain(text.lower())


def _reason(text: str) -> str:
    return "" if _REASON.fullmatch(text) else "must be a single word that starts with a letter (such as 'TimedOut')"
