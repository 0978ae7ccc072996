"""Operators other than arithmetic and time operators, ``size``, and the functions for optional values."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from orchestr8.api.cel import access
from orchestr8.api.cel.library.table import Functions
from orchestr8.api.cel.values import (
    NO_OVERLOAD,
    NONE,
    Duration,
    Optional,
    Type,
    UnorderedList,
    compare,
    contains,
    equal,
    type_of,
)

_ORDERED = ("int|uint|double", "bool", "string", "bytes", "timestamp", "duration")
_RELATIONS: dict[str, Callable[[Any, Any], bool]] = {
    "<": lambda one, other: compare(one, other) < 0,
    "<=": lambda one, other: compare(one, other) <= 0,
    ">": lambda one, other: compare(one, other) > 0,
    ">=": lambda one, other: compare(one, other) >= 0,
}


def _concatenated(one: Any, other: Any) -> list[Any]:
    """Concatenate two lists. A set gains only new items; in a map list, an item replaces the item with its key."""
    if not isinstance(one, UnorderedList):
        return [*one, *other]
    if not one.keys:
        joined = UnorderedList([*one, *(item for item in other if not contains(one, item))])
    else:
        joined = UnorderedList({_key(item, one.keys): item for item in (*one, *other)}.values())
    joined.keys = one.keys
    return joined


def _key(item: Any, names: tuple[str, ...]) -> tuple[Any, ...]:
    if not isinstance(item, dict):
        raise ValueError(NO_OVERLOAD)
    return tuple(access.checked_key(item.get(name, "")) for name in names)


def _value(optional: Optional) -> Any:
    if not optional.has_value:
        raise ValueError("optional.none() dereference")
    return optional.value


def _unwrap_all(items: Any) -> list[Any]:
    if not all(isinstance(item, Optional) for item in items):
        raise ValueError(NO_OVERLOAD)
    return [item.value for item in items if item.has_value]


FUNCTIONS: Functions = {
    **{f"_{symbol}_({name}, {name}) bool": relation for symbol, relation in _RELATIONS.items() for name in _ORDERED},
    "_==_(dyn, dyn) bool": equal,
    "_!=_(dyn, dyn) bool": lambda one, other: not equal(one, other),
    "!_(bool) bool": lambda value: not value,
    "@in(dyn, list) bool": lambda item, items: contains(items, item),
    "@in(dyn, map) bool": lambda key, entries: access.checked_key(key) in entries,
    "_[_](list, int|uint|double) dyn": access.item,
    "_[_](map|optional, dyn) dyn": access.item,
    "_[?_](list|map|optional, dyn) optional": access.optional_item,
    "_+_(string, string) string": lambda one, other: one + other,
    "_+_(bytes, bytes) bytes": lambda one, other: one + other,
    "_+_(list, list) list": _concatenated,
    "size(string|bytes|list|map) int": len,
    "<string|bytes|list|map>.size() int": len,
    "dyn(dyn) dyn": lambda value: value,
    "type(dyn) type": lambda value: Type(type_of(value)),
    "optional.of(dyn) optional": Optional,
    "optional.none() optional": lambda: NONE,
    "optional.ofNonZeroValue(dyn) optional": lambda value: Optional(value) if value and value != Duration(0) else NONE,
    "optional.unwrap(list) list": _unwrap_all,
    "<list>.unwrapOpt() list": _unwrap_all,
    "<optional>.hasValue() bool": lambda optional: optional.has_value,
    "<optional>.value() dyn": _value,
}
