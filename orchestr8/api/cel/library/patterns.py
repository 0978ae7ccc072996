"""Regular expressions with RE2, which has Go's syntax and runs in linear time, unlike Python's ``re``."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

import re2

from orchestr8.api.cel import cost
from orchestr8.api.cel.library.table import Functions

_OPTIONS = re2.Options()
_OPTIONS.log_errors = False
_OPTIONS.never_capture = True
_PATTERN_CHARS_PER_UNIT = 4


@lru_cache(256)
def compile_pattern(pattern: str) -> Any:
    """Compile a pattern for searching UTF-8 bytes. Raises ValueError."""
    try:
        return re2.compile(pattern.encode(), _OPTIONS)
    except re2.error as error:
        reason = error.args[0]
        text = reason.decode(errors="replace") if isinstance(reason, bytes) else reason
        raise ValueError(f"error parsing regexp: {text}") from None


def _find_all(text: str, pattern: str, count: int = -1) -> list[str]:
    cost.charge_text((len(text) + 1) * (len(pattern) // _PATTERN_CHARS_PER_UNIT))
    cost.check_cpu_time()  # a short pattern such as \pL{1000} compiles slowly
    search, data = compile_pattern(pattern).search, text.encode()
    found: list[str] = []
    position, last_end = 0, -1
    while len(found) != count and position <= len(data) and (match := search(data, position)) is not None:
        cost.charge(1)
        start, end = match.span()
        is_within_character = start < len(data) and data[start] & 0xC0 == 0x80
        if end != last_end and not is_within_character:  # skip an empty match directly after another match
            found.append(data[start:end].decode(errors="replace"))
        position, last_end = end if end > start else end + 1, end
    return found


def _matches(text: str, pattern: str) -> bool:
    return bool(_find_all(text, pattern, 1))


FUNCTIONS: Functions = {
    "<string>.matches(string) bool": _matches,
    "matches(string, string) bool": _matches,
    "<string>.find(string) string": lambda text, pattern: "".join(_find_all(text, pattern, 1)),
    "<string>.findAll(string) list": _find_all,
    "<string>.findAll(string, int) list": _find_all,
}
