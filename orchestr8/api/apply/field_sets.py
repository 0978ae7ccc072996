"""Field sets in the format of managedFields (FieldsV1), with union, difference and related operations.

A set is a tree of dicts in which each key is one path step: ``f:spec`` is a field, ``k:{"name":"web"}`` is a list item
identified by its keys, and ``v:"x"`` is a list item identified by its value. ``.`` stands for the field itself, and
``{}`` is shorthand for a field without children. At the top level, ``{}`` is the empty set. No function modifies its
arguments.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

Fields = dict[str, Any]
ITSELF = "."
_LEAF: Fields = {ITSELF: {}}


def union(one: Fields, other: Fields) -> Fields:
    result = dict(one)
    for step, right in other.items():
        left = result.get(step)
        if left is None:
            result[step] = right
        elif left != right:
            result[step] = union(left or _LEAF, right or _LEAF)
    return result


def difference(one: Fields, other: Fields) -> Fields:
    """Return the fields that are in ``one`` and not in ``other``."""
    result: Fields = {}
    for step, left in one.items():
        right = other.get(step)
        if right is None:
            result[step] = left
        elif step != ITSELF:
            _put(result, step, difference(left or _LEAF, right or _LEAF))
    return result


def intersection(one: Fields, other: Fields) -> Fields:
    result: Fields = {}
    for step, left in one.items():
        right = other.get(step)
        if step == ITSELF and right is not None:
            result[step] = {}
        elif right is not None:
            _put(result, step, intersection(left or _LEAF, right or _LEAF))
    return result


def without_below(one: Fields, removed: Fields) -> Fields:
    """Return ``one`` without the fields in ``removed`` and all their descendants."""
    result: Fields = {}
    for step, left in one.items():
        removed_child = removed.get(step)
        if removed_child is None:
            result[step] = left
        elif removed_child:
            _put(result, step, without_below(left or _LEAF, removed_child))
    return result


def is_set(value: Any) -> bool:
    """Return whether a client-supplied value is a well-formed field set."""
    return isinstance(value, dict) and all(
        (not children if step == ITSELF else _is_step(step)) and is_set(children) for step, children in value.items()
    )


def paths(fields: Fields, parent: str = "") -> Iterator[str]:
    """Yield each field's path as used in messages: ``.spec.template.spec.containers[name="web"].image``."""
    for step, children in fields.items():
        if step == ITSELF:
            yield parent
        else:
            yield from paths(children or _LEAF, parent + _format_step(step))


def _put(result: Fields, step: str, children: Fields) -> None:
    if children:
        result[step] = {} if children == _LEAF else children


def _is_step(step: str) -> bool:
    prefix, _, rest = step.partition(":")
    if prefix == "f":
        return True
    try:
        value = msgspec.json.decode(rest)
    except msgspec.DecodeError:
        return False
    return isinstance(value, dict) if prefix == "k" else prefix in ("v", "i")


def _format_step(step: str) -> str:
    prefix, _, rest = step.partition(":")
    match prefix:
        case "f":
            return f".{rest}"
        case "k":
            keys = msgspec.json.decode(rest)
            return f"[{','.join(f'{name}={msgspec.json.encode(value).decode()}' for name, value in keys.items())}]"
        case "v":
            return f"[={rest}]"
    return f"[{rest}]"
