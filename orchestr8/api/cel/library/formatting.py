"""String formatting: ``'%s has %d'.format([name, count])``. Source: cel-go's "Strings" extension, version 2."""

from __future__ import annotations

import math
import re
from typing import Any

from orchestr8.api.cel import cost
from orchestr8.api.cel.library.conversions import double_text
from orchestr8.api.cel.library.strings import quote
from orchestr8.api.cel.library.table import Functions
from orchestr8.api.cel.library.times import duration_text, timestamp_text
from orchestr8.api.cel.values import Duration, Opaque, Timestamp, Type, type_of

_CLAUSE = re.compile(r"%(?:\.([0-9]{1,3}))?(.?)", re.DOTALL)
_SUPERSCRIPT = str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹", "+")


def _format(template: str, arguments: Any) -> str:
    remaining = enumerate(arguments)

    def fill(clause: re.Match[str]) -> str:
        if clause[0] == "%%":
            return "%"
        for _, value in remaining:
            text = _formatted(clause[2], int(clause[1] or 6), value)
            cost.charge_text(len(text))
            return text
        raise ValueError(f"index {len(arguments)} out of range")

    return _CLAUSE.sub(fill, template)


def _formatted(verb: str, precision: int, value: Any) -> str:
    match verb, type_of(value):
        case "s", _:
            return _text(value)
        case ("d" | "o" | "x" | "X" | "b", "int" | "uint") | ("b", "bool"):
            return format(int(value), verb)
        case "x" | "X", "string" | "bytes":
            digits: str = (value.encode() if isinstance(value, str) else value).hex()
            return digits.upper() if verb == "X" else digits
        case "f" | "e", "double" if not math.isfinite(value):
            return "NaN" if math.isnan(value) else "∞" if value > 0 else "-∞"
        case "f", "double":
            return f"{value:,.{precision}f}"
        case "e", "double":
            mantissa, _, exponent = f"{value:.6e}".partition("e")
            return f"{mantissa}×10{exponent.translate(_SUPERSCRIPT)}"
    raise ValueError(f"error during formatting: the clause %{verb} does not accept a value of type {type_of(value)}")


def _text(value: Any) -> str:
    cost.charge(1 + cost.traversal_cost(value))
    match value:
        case None:
            return "null"
        case bool():
            return "true" if value else "false"
        case float():
            return double_text(value)
        case bytes():
            return value.decode(errors="replace")
        case list() | tuple():
            return f"[{', '.join(map(_literal, value))}]"
        case dict():
            entries = sorted((_literal(key), _literal(item)) for key, item in value.items())
            return f"{{{', '.join(f'{key}:{item}' for key, item in entries)}}}"
        case Timestamp():
            return timestamp_text(value)
        case Duration():
            return duration_text(value)
        case Type():
            return value.name
        case Opaque():
            raise ValueError(f"error during formatting: the clause %s does not accept a value of type {value.TYPE}")
    return str(value)


def _literal(value: Any) -> str:
    """Format a value that is nested in a list or map."""
    text = _text(value)
    match value:
        case str():
            return quote(text)
        case bytes():
            return f"b{quote(text)}"
        case float():
            return f"{value:.6f}" if math.isfinite(value) else quote(text)
        case Timestamp() | Duration():
            return f'{"timestamp" if isinstance(value, Timestamp) else "duration"}("{text}")'
    return text


FUNCTIONS: Functions = {"<string>.format(list) string": _format}
