"""Type conversions. Strings are parsed and formatted as in Go's strconv. ``base64.*`` is not in Kubernetes."""

from __future__ import annotations

import base64
import math
import re
from decimal import Decimal

from orchestr8.api.cel.library.table import Functions
from orchestr8.api.cel.values import INT_MAX, INT_MIN, UINT_MAX, Uint, checked_int, checked_uint

_INT = re.compile(r"[+-]?[0-9]{1,100}")
_DOUBLE = re.compile(r"[+-]?(?:(?:[0-9]++\.?[0-9]*+|\.[0-9]++)(?:e[+-]?[0-9]++)?|inf|infinity)|nan", re.IGNORECASE)
_BOOLS = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}


def double_text(number: float) -> str:
    """Return the shortest string that round-trips to this number, in Go's ``%g`` format."""
    if not math.isfinite(number):
        return "NaN" if math.isnan(number) else "+Inf" if number > 0 else "-Inf"
    shortest = Decimal(repr(number)).normalize()
    exponent = shortest.adjusted()
    return f"{shortest:f}" if -4 <= exponent < 6 else f"{shortest.scaleb(-exponent):f}e{exponent:+03d}"


def from_base64(text: str) -> bytes:
    return base64.b64decode(text + "=" * (-len(text) % 4), validate=True)


def _conversion_error(type_name: str) -> ValueError:
    return ValueError(f"type conversion error from 'string' to '{type_name}'")


def _parse_int(text: str) -> int:
    if not _INT.fullmatch(text) or not INT_MIN <= int(text) <= INT_MAX:
        raise _conversion_error("int")
    return int(text)


def _parse_uint(text: str) -> Uint:
    if not _INT.fullmatch(text) or text[0] in "+-" or int(text) > UINT_MAX:
        raise _conversion_error("uint")
    return Uint(text)


def _parse_double(text: str) -> float:
    if not _DOUBLE.fullmatch(text):
        raise _conversion_error("double")
    return float(text)


def _parse_bool(text: str) -> bool:
    if text not in _BOOLS:
        raise _conversion_error("bool")
    return _BOOLS[text]


def _decode_bytes(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise ValueError("invalid UTF-8 in bytes, cannot convert to string") from None


FUNCTIONS: Functions = {
    "int(int|uint) int": checked_int,
    "int(double) int": lambda number: checked_int(int(number) if INT_MIN < number < INT_MAX else INT_MAX + 1),
    "int(string) int": _parse_int,
    "uint(int|uint) uint": checked_uint,
    "uint(double) uint": lambda number: checked_uint(int(number) if 0 <= number < UINT_MAX else -1),
    "uint(string) uint": _parse_uint,
    "double(int|uint|double) double": float,
    "double(string) double": _parse_double,
    "bool(bool) bool": bool,
    "bool(string) bool": _parse_bool,
    "bytes(bytes) bytes": bytes,
    "bytes(string) bytes": str.encode,
    "string(string|int|uint) string": str,
    "string(bool) string": lambda value: "true" if value else "false",
    "string(double) string": double_text,
    "string(bytes) string": _decode_bytes,
    "base64.encode(bytes) string": lambda data: base64.b64encode(data).decode(),
    "base64.decode(string) bytes": from_base64,
}
