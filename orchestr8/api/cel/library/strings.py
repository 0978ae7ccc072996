"""String functions. Indexes count code points. Source: cel-go's "Strings" extension."""

from __future__ import annotations

import string
from typing import Any

from orchestr8.api.cel import cost
from orchestr8.api.cel.library.table import Functions
from orchestr8.api.cel.values import type_of

_LOWER = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)
_UPPER = str.maketrans(string.ascii_lowercase, string.ascii_uppercase)
_QUOTED = str.maketrans({char: f"\\{letter}" for char, letter in zip('\a\b\f\n\r\t\v\\"', 'abfnrtv\\"', strict=True)})
_SPACE = "\t\n\v\f\r \x85\xa0\u1680\u2028\u2029\u202f\u205f\u3000" + "".join(map(chr, range(0x2000, 0x200B)))


def quote(text: str) -> str:
    return f'"{text.translate(_QUOTED)}"'


def _position(text: str, position: int) -> int:
    if not 0 <= position <= len(text):
        raise ValueError(f"index out of range: {position}")
    return position


def _index_of(text: str, part: str, start: int = 0) -> int:
    if start < 0:
        raise ValueError(f"index out of range: {start}")
    return text.find(part, start) if part else min(start, len(text))


def _last_index_of(text: str, part: str, start: int) -> int:
    if start < 0:
        raise ValueError(f"index out of range: {start}")
    if not part:
        return min(start, len(text))
    return text.rfind(part, 0, start + len(part)) if start < len(text) else -1


def _substring(text: str, start: int, end: int) -> str:
    if start > end:
        raise ValueError(f"invalid substring range. start: {start}, end: {end}")
    return text[_position(text, start) : _position(text, end)]


def _replace(text: str, old: str, new: str, count: int = -1) -> str:
    found = text.count(old)
    cost.charge_text(len(new) * (found if count < 0 else min(found, count)))
    return text.replace(old, new, count)


def _split(text: str, separator: str, count: int = -1) -> list[str]:
    if count == 0:
        return []
    if separator:
        parts = text.split(separator, count - 1 if count > 0 else -1)
    else:
        parts = [*text[: count - 1], text[count - 1 :]] if 0 < count < len(text) else list(text)
    cost.charge_text(len(parts))
    return parts


def _join(items: Any, separator: str = "") -> str:
    for item in items:
        if not isinstance(item, str):
            raise ValueError(f"join: invalid input of type {type_of(item)}")
    cost.charge_text(sum(map(len, items)) + len(separator) * len(items))
    return separator.join(items)


FUNCTIONS: Functions = {
    "<string>.contains(string) bool": lambda text, part: part in text,
    "<string>.startsWith(string) bool": str.startswith,
    "<string>.endsWith(string) bool": str.endswith,
    "<string>.charAt(int) string": lambda text, position: text[_position(text, position) : position + 1],
    "<string>.indexOf(string) int": _index_of,
    "<string>.indexOf(string, int) int": _index_of,
    "<string>.lastIndexOf(string) int": str.rfind,
    "<string>.lastIndexOf(string, int) int": _last_index_of,
    "<string>.lowerAscii() string": lambda text: text.translate(_LOWER),
    "<string>.upperAscii() string": lambda text: text.translate(_UPPER),
    "<string>.replace(string, string) string": _replace,
    "<string>.replace(string, string, int) string": _replace,
    "<string>.split(string) list": _split,
    "<string>.split(string, int) list": _split,
    "<string>.substring(int) string": lambda text, start: text[_position(text, start) :],
    "<string>.substring(int, int) string": _substring,
    "<string>.trim() string": lambda text: text.strip(_SPACE),
    "<string>.reverse() string": lambda text: text[::-1],
    "<list>.join() string": _join,
    "<list>.join(string) string": _join,
    "strings.quote(string) string": quote,
    "jsonpatch.escapeKey(string) string": lambda text: text.replace("~", "~0").replace("/", "~1"),
}
