"""Encode JSON so that equal values give equal bytes: maps by key, fields of structs as they are declared.

msgspec sorts quickly, but takes the square of the time for a long map that is sorted but for one key, as each map is
that somebody has added a key to. What is sorted already costs it nothing: so long maps are sorted here before.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from operator import attrgetter
from typing import Any, get_args, get_origin, get_type_hints

import msgspec

from orchestr8.api.fields import ApiStruct

_plain = msgspec.json.Encoder().encode
_sorting = msgspec.json.Encoder(order="deterministic").encode
_SHORT_BYTES = 4096  # no map in so few bytes is long enough to matter
_SHORT_KEYS = 64
_SCALARS = frozenset((str, int, float, bool, type(None), msgspec.Raw))


class LastStruct:
    """Encode without sorting, and remember the last struct: one write asks several times about the same one.

    Structs never change. Threads may ask too, so the struct and its text are replaced together.
    """

    def __init__(self) -> None:
        self._last: tuple[Any, bytes] = (None, b"null")

    def encode(self, value: Any) -> bytes:
        last, text = self._last
        if value is not last:
            text = _plain(value)
            if isinstance(value, ApiStruct):
                self._last = value, text
        return text


unsorted = LastStruct().encode


def encode(value: Any) -> bytes:
    """Encode ``value`` as canonical JSON in time that grows linearly with its size."""
    return _sorting(value if len(unsorted(value)) <= _SHORT_BYTES else sorted_maps(value))


def sorted_maps(value: Any) -> Any:
    """Return ``value`` with the keys of its long maps in order, or ``value`` itself when nothing has to change."""
    if isinstance(value, dict):
        below = _changed(value.items())
        if len(value) > _SHORT_KEYS:
            return {key: below.get(key, value[key]) for key in sorted(value)}
        return {**value, **below} if below else value
    if isinstance(value, list | tuple):
        changed = _changed(enumerate(value))
        return [changed.get(index, item) for index, item in enumerate(value)] if changed else value
    if isinstance(value, msgspec.Struct):
        names, values_of = _holders(type(value))
        values = values_of(value)
        fields = _changed(zip(names, values, strict=True)) if any(values) else None
        return msgspec.structs.replace(value, **fields) if fields else value
    return value


def _changed(items: Any) -> dict[Any, Any]:
    """Return the items that change when their maps are sorted."""
    return {
        name: after for name, item in items if type(item) not in _SCALARS and (after := sorted_maps(item)) is not item
    }


@cache
def _holders(cls: type[msgspec.Struct]) -> tuple[tuple[str, ...], Callable[[Any], tuple[Any, ...]]]:
    """Return the names of a struct's fields that may contain a map, and a function that reads them.

    Few of a pod's thousands of fields do.
    """
    hints = get_type_hints(cls)
    names = tuple(name for name in cls.__struct_fields__ if _may_hold(hints[name], set()))
    if len(names) > 1:
        return names, attrgetter(*names)
    return names, lambda value: tuple(getattr(value, name) for name in names)


def _may_hold(hint: Any, visited: set[Any]) -> bool:
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        if hint in visited:
            return False
        visited.add(hint)
        return any(_may_hold(each, visited) for each in get_type_hints(hint).values())
    if hint in (Any, object) or dict in (hint, get_origin(hint)):
        return True
    return any(_may_hold(each, visited) for each in get_args(hint))
