"""Estimate the worst-case work of an RE2 search per byte of text. Pure.

RE2 may have to follow every character of a pattern at once, including the copies that ``{n}`` makes. The size of the
compiled program is a poor measure of that, because one Unicode class compiles to over a thousand instructions.
"""

from __future__ import annotations

import re

_TOKEN = re.compile(
    r"""
    \\Q(?P<quoted>.*?)(?:\\E|\Z)
    | (?P<ignored>\(\?[a-zA-Z-]*\)|[*+?|^$])
    | (?P<open>\((?:\?[a-zA-Z-]*:|\?P?<\w+>)?)
    | (?P<close>\))
    | \{(?:[0-9]{1,4},)?(?P<count>[0-9]{1,4}),?\}
    | \[\^?\]?(?:\[:\^?[a-z]+:\]|(?:\\.|[^\]])(?:-(?:\\.|[^\]]))?)*+\]?
    | \\[pPx]\{[^}]*\}|\\[pP].|\\.|.
    """,
    re.VERBOSE | re.DOTALL,
)
_UNICODE_CLASS_WIDTH = 8  # RE2 compares each byte with a long list of ranges
_CLASS_CHARS_PER_WIDTH = 16


def pattern_width(pattern: str) -> int:
    """Return the number of characters in a valid pattern after expanding its counted repetitions."""
    total, last, enclosing = 0, 0, []
    for token in _TOKEN.finditer(pattern):
        match token.lastgroup:
            case "ignored":
                pass
            case "quoted":
                total += len(token["quoted"])
                last = 1 if token["quoted"] else last
            case "open":
                enclosing.append(total)
            case "close":
                last = max(1, total - enclosing.pop()) if enclosing else 1
            case "count":
                added = last * max(0, int(token["count"]) - 1)
                total, last = total + added, last + added
            case _:
                is_unicode_class = r"\p" in token[0].lower()
                last = (_UNICODE_CLASS_WIDTH if is_unicode_class else 1) + len(token[0]) // _CLASS_CHARS_PER_WIDTH
                total += last
    return total
