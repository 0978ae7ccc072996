"""The estimated cost of calling a function, and the size of its result, from the sizes of its arguments.

A method's receiver is its first argument. Where the cost depends on a type that is unknown, the lowest cost applies;
estimate.py explains why. Sources: cel-go's cost checker and extensions; the cost estimator of Kubernetes' CEL library.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from orchestr8.api.cel.static_types import ANYTHING, Declared
from orchestr8.api.cel.values import DYN, Duration, Timestamp

_TEXT = ("string", "bytes")
_SCALARS = ("bool", "int", "uint", "double", Duration.TYPE, Timestamp.TYPE)
_KEEP_SIZE = ("dyn", "lowerAscii", "upperAscii", "substring", "trim", "replace", "find", "findAll", "orValue", "value")
_FORMAT_PATTERN_COST = 32  # of the longest regular expression of a named format


def call_cost(name: str, arguments: Sequence[Declared], *, is_method: bool) -> int:
    """Return the cost of a call, without the cost of evaluating its arguments."""
    first, second = (*arguments, ANYTHING, ANYTHING)[:2]
    size, other = first.max_size, second.max_size
    match name:
        case "_==_" | "_!=_":
            return _scan(min(size, other))
        case "_<_" | "_<=_" | "_>_" | "_>=_":
            return _text_cost(first, min(size, other))
        case "_+_":
            return _text_cost(first, size + other)
        case "@in":
            return other if second.type == "list" else int(second.type == "map")
        case "matches" | "find" | "findAll" if is_method:
            return _scan(size + 1) * math.ceil(other / 4) if first.type == "string" else 0
        case "contains":
            return _scan(size) * _scan(other)
        case "startsWith" | "endsWith":
            return _scan(other)
        case "lowerAscii" | "upperAscii" | "substring" | "trim" | "format" | "strings.quote" | "jsonpatch.escapeKey":
            return _scan(size)
        case "url" | "ip" | "isIP" | "cidr" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver":
            return _scan(size)
        case "replace" | "split" | "ip.isCanonical":
            return _scan(2 * size)
        case "join":
            return _scan(_joined_size(first, second))
        case "string" | "bytes":
            return _text_cost(first, size) if first.type != name else 1
        case "validate":
            return _scan(other) * _FORMAT_PATTERN_COST
        case "isSorted" | "sum" | "min" | "max" | "indexOf" | "lastIndexOf":
            if first.type != "list":
                return _scan(size)
            item = first.items or ANYTHING
            return size * (1 + (_scan(item.max_size) if item.type in _TEXT else 0))
        case "sets.contains" | "sets.intersects":
            return 1 + size * other
        case "sets.equivalent":
            return 1 + 2 * size * other
    return 1


def result_size(name: str, arguments: Sequence[Declared], result_type: str) -> int:
    """Return the largest size of a call's result, or 0 if it is unknown."""
    if result_type in _SCALARS:
        return 1
    first, second = (*arguments, ANYTHING, ANYTHING)[:2]
    if name == "_+_" and result_type != DYN:
        return first.max_size + second.max_size
    if name == "join":
        return _joined_size(first, second)
    if name == "replace" and arguments[2].max_size < second.max_size:
        return 0  # the result may be shorter than the receiver
    return first.max_size if name in _KEEP_SIZE or (name == "split" and len(arguments) == 2) else 0


def _scan(chars: int) -> int:
    """Return the cost of reading a string once."""
    return -(-chars // 10)


def _text_cost(operand: Declared, chars: int) -> int:
    """Return the cost of an operation that reads ``chars`` if its operand is a string, and otherwise costs one unit."""
    return _scan(chars) if operand.type in _TEXT else int(operand.type != DYN)


def _joined_size(items: Declared, separator: Declared) -> int:
    return items.max_size * (items.items or ANYTHING).max_size + max(items.max_size - 1, 0) * separator.max_size
