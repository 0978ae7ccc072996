"""Validation ratcheting: allow a write whose only errors are in unchanged fields and already exist in the store.

Rules become stricter between releases. Without ratcheting, an object that an earlier release accepted could never be
updated again, not even to remove a finalizer. Source: Kubernetes, "Validation ratcheting".
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Any, TypeVar

import msgspec

from orchestr8.api.meta import Object
from orchestr8.errors import Cause

T = TypeVar("T", bound=Object)

_PATH_STEP = re.compile(r"\[([^\]]*)\]?|([^.\[]+)")
_REASONS_THAT_QUOTE_THE_VALUE = ("FieldValueInvalid", "FieldValueNotSupported", "FieldValueDuplicate")


def new_errors(check: Callable[[T], Sequence[Cause]], obj: T, accepted: Iterable[T]) -> tuple[Cause, ...]:
    """Return the errors that ``check`` finds in ``obj``, except those that it also finds in an ``accepted`` object.

    ``accepted`` is consumed only while errors remain, so a valid object is checked just once.
    """
    causes = tuple(check(obj))
    if not causes:
        return ()
    remaining = list(zip(causes, _fingerprints(obj, causes), strict=True))
    for earlier in accepted:
        # Each stored error excuses one error, so an invalid list item cannot be added a second time.
        excused = Counter(_fingerprints(earlier, check(earlier)))
        candidates, remaining = remaining, []
        for cause, fingerprint in candidates:
            excused[fingerprint] -= 1
            if excused[fingerprint] < 0:
                remaining.append((cause, fingerprint))
        if not remaining:
            break
    return tuple(cause for cause, _ in remaining)


def _fingerprints(obj: Object, causes: Sequence[Cause]) -> list[tuple[tuple[str, ...], str, bytes]]:
    """Identify each error by its field, its message and the field's value."""
    document = msgspec.json.decode(msgspec.json.encode(obj)) if causes else None
    encoded: dict[str, bytes] = {}
    fingerprints = []
    for cause in causes:
        location, value = _resolve(document, cause.field)
        if isinstance(value, dict | list) and cause.reason in _REASONS_THAT_QUOTE_THE_VALUE:
            # The message quotes the invalid entry, such as one label. The other entries are free to change.
            fingerprints.append((location, cause.message, b""))
            continue
        if cause.field not in encoded:
            encoded[cause.field] = msgspec.json.encode(value, order="sorted")
        fingerprints.append((location, cause.message, encoded[cause.field]))
    return fingerprints


def _resolve(value: Any, path: str) -> tuple[tuple[str, ...], Any]:
    """Return the steps of a field path and the value there, or None for an absent field.

    A list index is replaced with the item's name, if any, because inserting an item does not change its neighbours.
    """
    steps = []
    for subscript, field in _PATH_STEP.findall(path):
        step = field or subscript
        if isinstance(value, list) and step.isdecimal() and int(step) < len(value):
            value = value[int(step)]
            step = str(value.get("name", "")) if isinstance(value, dict) else ""
        else:
            value = value.get(step) if isinstance(value, dict) else None
        steps.append(step)
    return tuple(steps), value
