"""List and set functions. Sources: Kubernetes' list library; cel-go's "Lists" and "Sets" extensions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import pairwise
from operator import itemgetter
from typing import Any

from orchestr8.api.cel import cost
from orchestr8.api.cel.library.numbers import extreme
from orchestr8.api.cel.library.table import Functions
from orchestr8.api.cel.values import (
    NO_OVERLOAD,
    NONE,
    Duration,
    Optional,
    checked_int,
    checked_uint,
    compare,
    contains,
    equal,
    type_of,
)


def sorted_by(pairs: list[tuple[Any, Any]]) -> list[Any]:
    """Return the items of (key, item) pairs, sorted by key."""
    if len({type_of(key) for key, _ in pairs}) > 1:
        raise ValueError("list elements must have the same type")
    for key, _ in pairs:
        compare(key, key)  # raises if the type is not ordered
        cost.charge(cost.traversal_cost(key))
    return [item for _, item in sorted(pairs, key=itemgetter(0))]


def _sum(items: Any) -> Any:
    match list({type_of(item) for item in items}):
        case [] | ["int"]:
            return checked_int(sum(items))
        case ["uint"]:
            return checked_uint(sum(items))
        case ["double"]:
            return sum(items)
        case [Duration.TYPE]:
            return Duration(checked_int(sum(item.nanos for item in items)))
    raise ValueError(NO_OVERLOAD)


def _position(items: Any, wanted: Any, positions: Iterable[int]) -> int:
    return next((position for position in positions if equal(items[position], wanted)), -1)


def _slice(items: Any, start: int, end: int) -> Any:
    if start < 0 or end < 0:
        raise ValueError(f"cannot slice({start}, {end}), negative indexes not supported")
    if start > end:
        raise ValueError(f"cannot slice({start}, {end}), start index must be less than or equal to end index")
    if end > len(items):
        raise ValueError(f"cannot slice({start}, {end}), list is length {len(items)}")
    return items[start:end]


def _flattened(items: Any, depth: int = 1) -> Iterator[Any]:
    if depth < 0:
        raise ValueError("level must be non-negative")
    cost.charge(len(items))
    for item in items:
        if depth and isinstance(item, list | tuple):
            yield from _flattened(item, depth - 1)
        else:
            yield item


def _distinct(items: Any) -> list[Any]:
    kept: list[Any] = []
    for item in items:
        if not contains(kept, item):
            kept.append(item)
    return kept


def _range(count: int) -> list[int]:
    cost.charge(max(count, 0))
    return list(range(count))


def _contains_all(items: Any, others: Any) -> bool:
    return all(contains(items, item) for item in others)


FUNCTIONS: Functions = {
    "<list>.isSorted() bool": lambda items: all(compare(one, other) <= 0 for one, other in pairwise(items)),
    "<list>.sum() dyn": _sum,
    "<list>.min() dyn": extreme("min", min),
    "<list>.max() dyn": extreme("max", max),
    "<list>.indexOf(dyn) int": lambda items, wanted: _position(items, wanted, range(len(items))),
    "<list>.lastIndexOf(dyn) int": lambda items, wanted: _position(items, wanted, reversed(range(len(items)))),
    "<list>.first() optional": lambda items: Optional(items[0]) if items else NONE,
    "<list>.last() optional": lambda items: Optional(items[-1]) if items else NONE,
    "<list>.slice(int, int) list": _slice,
    "<list>.flatten() list": lambda items: list(_flattened(items)),
    "<list>.flatten(int) list": lambda items, depth: list(_flattened(items, depth)),
    "<list>.distinct() list": _distinct,
    "<list>.reverse() list": lambda items: items[::-1],
    "<list>.sort() list": lambda items: sorted_by([(item, item) for item in items]),
    "lists.range(int) list": _range,
    "sets.contains(list, list) bool": _contains_all,
    "sets.equivalent(list, list) bool": lambda one, other: _contains_all(one, other) and _contains_all(other, one),
    "sets.intersects(list, list) bool": lambda one, other: any(contains(other, item) for item in one),
}
