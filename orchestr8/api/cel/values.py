"""CEL value types, with their equality and ordering. Source: the CEL language definition.

JSON values are represented by the native Python types, and a tuple counts as a list. The classes here and in library/
represent the other types.
"""

from __future__ import annotations

import base64
from dataclasses import dataclass, field
from typing import Any, ClassVar

from orchestr8.api.cel import cost

DYN = "dyn"  # the type of values that are only known at evaluation time
NO_OVERLOAD = "no such overload"
INT_MIN, INT_MAX, UINT_MAX = -(2**63), 2**63 - 1, 2**64 - 1


class Uint(int):
    """An unsigned integer."""

    __slots__ = ()


class UnorderedList(list[Any]):
    """A list whose schema declares it a set, or a map by ``keys``. Equality ignores the order."""

    keys: tuple[str, ...] = ()


class Opaque:
    """Base class of the types that JSON does not have. Values are compared with ``==``."""

    __slots__ = ()
    TYPE: ClassVar[str]


@dataclass(frozen=True, slots=True)
class Type(Opaque):
    """A type as a value, such as the result of ``type(1)``."""

    TYPE = "type"
    name: str


@dataclass(frozen=True, slots=True)
class Optional(Opaque):
    """A value that may be absent."""

    TYPE = "optional_type"
    value: Any
    has_value: bool = True


NONE = Optional(None, has_value=False)


@dataclass(frozen=True, slots=True, order=True)
class Timestamp(Opaque):
    """Nanoseconds since the Unix epoch, with the UTC offset that the time was written in."""

    TYPE = "google.protobuf.Timestamp"
    nanos: int
    offset_seconds: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True, order=True)
class Duration(Opaque):
    """A duration in nanoseconds."""

    TYPE = "google.protobuf.Duration"
    nanos: int


_TYPES: dict[type, str] = {
    type(None): "null_type",
    bool: "bool",
    int: "int",
    Uint: "uint",
    float: "double",
    str: "string",
    bytes: "bytes",
    list: "list",
    tuple: "list",
    UnorderedList: "list",
    dict: "map",
}
TYPE_NAMES = frozenset(
    {*_TYPES.values(), Type.TYPE, Optional.TYPE, Timestamp.TYPE, Duration.TYPE, "net.IP", "net.CIDR"}
)
_NUMBERS = ("int", "uint", "double")
_ORDERED = ("bool", "string", "bytes", Timestamp.TYPE, Duration.TYPE)


def type_of(value: Any) -> str:
    return _TYPES.get(type(value)) or ("map" if isinstance(value, dict) else str(value.TYPE))


def checked_int(number: int) -> int:
    if not INT_MIN <= number <= INT_MAX:
        raise ValueError("integer overflow")
    return int(number)


def checked_uint(number: int) -> Uint:
    if not 0 <= number <= UINT_MAX:
        raise ValueError("unsigned integer overflow")
    return Uint(number)


def checked_bool(value: Any) -> bool:
    if not isinstance(value, bool):
        raise ValueError(NO_OVERLOAD)
    return value


def equal(one: Any, other: Any) -> bool:
    """Return whether two values are equal. Numbers compare by value; otherwise different types are unequal."""
    name, other_name = type_of(one), type_of(other)
    if name != other_name:
        return name in _NUMBERS and other_name in _NUMBERS and one == other
    if name == "list":
        return len(one) == len(other) and _lists_equal(one, other)
    if name == "map":
        if len(one) != len(other):
            return False
        cost.charge(len(one))
        return all(key in other and equal(item, other[key]) for key, item in one.items())
    if name == Optional.TYPE:
        return one.has_value == other.has_value and equal(one.value, other.value)
    if name in ("string", "bytes"):
        cost.charge_text(min(len(one), len(other)))
    return bool(one == other)


def _lists_equal(one: Any, other: Any) -> bool:
    cost.charge(len(one))
    if all(map(equal, one, other)):
        return True
    return isinstance(one, UnorderedList) and all(contains(one, item) for item in other)


def contains(items: Any, wanted: Any) -> bool:
    cost.charge(len(items))
    if isinstance(wanted, str):
        return wanted in items
    return any(equal(item, wanted) for item in items)


def compare(one: Any, other: Any) -> int:
    """Return -1, 0 or 1. Raises ValueError if the values cannot be ordered."""
    name, other_name = type_of(one), type_of(other)
    if name in _NUMBERS and other_name in _NUMBERS:
        if one != one or other != other:
            raise ValueError("NaN values cannot be ordered")
    elif name != other_name or name not in _ORDERED:
        raise ValueError(NO_OVERLOAD)
    return int(one > other) - int(one < other)


def to_json(value: Any) -> Any:
    """Return a value as plain JSON. Raises ValueError for a type that JSON does not have."""
    cost.charge(1 + cost.traversal_cost(value))
    if isinstance(value, dict):
        if not all(isinstance(key, str) for key in value):
            raise ValueError("the keys of an object must be strings")
        return {key: to_json(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [to_json(item) for item in value]
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, Opaque):
        raise ValueError(f"a value of type {value.TYPE} cannot be stored: convert it with string() or value()")
    return int(value) if isinstance(value, Uint) else value
