"""Regular expressions with RE2, which has Go's syntax and runs in linear time, unlike Python's ``re``.

A search cannot be interrupted, so its worst-case work is limited before it starts.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, NamedTuple

import re2

from orchestr8 import limits
from orchestr8.api.cel import cost
from orchestr8.api.cel.library.pattern_width import pattern_width
from orchestr8.api.cel.library.table import Functions
from orchestr8.util.sized_cache import cached_by_size

# A program grows up to its memory limit while it searches, so each gets the smallest limit that it fits in easily.
_SMALL_BYTES, _LARGE_BYTES = 512 * limits.KIB, 8 * limits.MIB
_SMALL_INSTRUCTIONS = 500
_CACHE_BYTES = 128 * limits.MIB
_PATTERN_CHARS_PER_UNIT = 4
# The pattern's width times the bytes of text. This takes about a second at worst, and usually milliseconds.
MAX_SEARCH_WORK = 64 * limits.OBJECT_BYTES


class CompiledPattern(NamedTuple):
    """An RE2 program for searching UTF-8 bytes, and its worst-case work per byte."""

    program: Any
    width: int

    def checked_work(self, data: bytes) -> int:
        """Return the worst-case work of one search. Raises ValueError if it is above the limit."""
        work = self.width * len(data)
        if work > MAX_SEARCH_WORK:
            raise ValueError(
                f"the string exceeds the search limit of {MAX_SEARCH_WORK // self.width} bytes for this regular "
                "expression: shorten the string, or use a shorter expression with smaller {n} repetitions"
            )
        return work


@cached_by_size(256, _CACHE_BYTES, lambda compiled, pattern: compiled.program.options.max_mem + 2 * len(pattern))
def compile_pattern(pattern: str) -> CompiledPattern:
    """Raises ValueError."""
    program = _compile(pattern, _LARGE_BYTES)
    if program.programsize <= _SMALL_INSTRUCTIONS:
        with suppress(ValueError):  # it can need more instructions before RE2 optimizes it
            program = _compile(pattern, _SMALL_BYTES)
    return CompiledPattern(program, min(program.programsize, pattern_width(pattern)))


def _compile(pattern: str, max_bytes: int) -> Any:
    options = re2.Options()
    options.log_errors, options.never_capture, options.max_mem = False, True, max_bytes
    try:
        return re2.compile(pattern.encode(), options)
    except re2.error as error:
        reason = error.args[0]
        text = reason.decode(errors="replace") if isinstance(reason, bytes) else reason
        raise ValueError(f"error parsing regexp: {text}") from None
    finally:
        re2.purge()  # the library's own cache has no limit on size


def _find_all(text: str, pattern: str, count: int = -1) -> list[str]:
    cost.charge_text((len(text) + 1) * (len(pattern) // _PATTERN_CHARS_PER_UNIT))
    cost.check_cpu_time()  # a short pattern such as \pL{1000} compiles slowly
    compiled, data = compile_pattern(pattern), text.encode()
    compiled.checked_work(data)
    search = compiled.program.search
    found: list[str] = []
    position, last_end = 0, -1
    while len(found) != count and position <= len(data) and (match := search(data, position)) is not None:
        cost.charge(1)
        cost.check_cpu_time()  # every search may read to the end of the text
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
