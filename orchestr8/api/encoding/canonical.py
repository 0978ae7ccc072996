"""Canonical JSON: equal values encode to equal bytes, with maps sorted by key and struct fields in declaration order.

msgspec sorts quickly, but takes quadratic time for a large map that is sorted except for one key, which is the case
whenever a key was just added. Already sorted input costs it nothing, so this module sorts large maps beforehand.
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
_SHORT_BYTES = 4096  # output this short cannot contain a map large enough to matter
_SHORT_KEYS = 64
_SCALARS = frozenset((str, int, float, bool, type(None), msgspec.Raw))


class LastStruct:
    """Encoder that does not sort and caches the last struct, because one write encodes it several times.

    Structs are immutable. Other threads may use the encoder, so the struct and its JSON are replaced atomically.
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
    """Return ``value`` with the keys of its large maps sorted, or ``value`` itself if nothing changes."""
    if isinstance(value, dict):
        below = _sorted_items(value.items())
        if len(value) > _SHORT_KEYS:
            return {key: below.get(key, value[key]) for key in sorted(value)}
        return {**value, **below} if below else value
    if isinstance(value, list | tuple):
        changed = _sorted_items(enumerate(value))
        return [changed.get(index, item) for index, item in enumerate(value)] if changed else value
    if isinstance(value, msgspec.Struct):
        names, values_of = _map_fields(type(value))
        values = values_of(value)
        fields = _sorted_items(zip(names, values, strict=True)) if any(values) else None
        return msgspec.structs.replace(value, **fields) if fields else value
    return value


def _sorted_items(items: Any) -> dict[Any, Any]:
    """Return the items that change when their maps are sorted."""
    return {
        name: after for name, item in items if type(item) not in _SCALARS and (after := sorted_maps(item)) is not item
    }


@cache
def _map_fields(cls: type[msgspec.Struct]) -> tuple[tuple[str, ...], Callable[[Any], tuple[Any, ...]]]:
    """Return the names of the struct's fields that can contain a map, and a function that reads them.

    Only a few of a pod's thousands of fields can.
    """
    hints = get_type_hints(cls)
    names = tuple(name for name in cls.__struct_fields__ if _can_contain_map(hints[name], set()))
    if len(names) > 1:
        return names, attrgetter(*names)
    return names, lambda value: tuple(getattr(value, name) for name in names)


def _can_contain_map(hint: Any, visited: set[Any]) -> bool:
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        if hint in visited:
            return False
        visited.add(hint)
        return any(_can_contain_map(each, visited) for each in get_type_hints(hint).values())
    if hint in (Any, object) or dict in (hint, get_origin(hint)):
        return True
    return any(_can_contain_map(each, visited) for each in get_args(hint))
