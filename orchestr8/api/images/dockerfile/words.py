"""Removes the quotes from a word and expands its variables. Pure. Source: BuildKit's frontend/dockerfile/shell."""

from __future__ import annotations

import re
from collections.abc import Callable

from orchestr8 import limits

_NAME = re.compile(r"\d+|[@*#?$!-]|\w+|")
_MODIFIER = re.compile(r":?[-+?]|##?|%%?|//?|\}")
_PATTERN_TOKEN = re.compile(r"\\.|.", re.DOTALL)
_MATCH_STEPS = 1 << 22


def expand(word: str, lookup: Callable[[str], str | None], escape: str = "\\", *, quotes: bool = True) -> str:
    """Return the value of a word. Quotes in a here-document are ordinary characters. Raises ValueError."""
    return _WordReader(word, lookup, escape, quotes).read_until("")


class _WordReader:
    def __init__(self, text: str, lookup: Callable[[str], str | None], escape: str, quotes: bool) -> None:
        self._text, self._lookup, self._escape, self._quotes = text, lookup, escape, quotes
        self._position = 0

    def read_until(self, end: str, *, keep_escapes: bool = False) -> str:
        result = ""
        while (char := self._next()) != end:
            if not char:
                raise ValueError(f"a closing {end} is missing")
            if end == "'":
                result += char
            elif char == "$":
                result += self._read_variable()
            elif char == self._escape and (end != '"' or self._text.startswith(('"', "$", char), self._position)):
                result += char * keep_escapes + self._next()
            elif char in "'\"" and self._quotes and end != '"':
                result += self.read_until(char, keep_escapes=keep_escapes)
            else:
                result += char
            _check_length(len(result))
        return result

    def _next(self) -> str:
        self._position += 1
        return self._text[self._position - 1 : self._position]

    def _take(self, pattern: re.Pattern[str]) -> str:
        found = pattern.match(self._text, self._position)
        self._position = found.end() if found else self._position
        return found[0] if found else ""

    def _read_variable(self) -> str:
        if not self._text.startswith("{", self._position):
            return (self._lookup(name) or "") if (name := self._take(_NAME)) else "$"
        self._position += 1
        name, modifier = self._take(_NAME), self._take(_MODIFIER)
        if not name or not modifier:
            raise ValueError(f"${{{name} must be followed by }} or by a modifier such as :-")
        value = self._lookup(name)
        if modifier == "}":
            return value or ""
        if modifier[0] == "/":
            pattern, replacement = self.read_until("/", keep_escapes=True), self.read_until("}", keep_escapes=True)
            return _replace(value or "", pattern, replacement, everywhere=modifier == "//")
        word = self.read_until("}", keep_escapes=modifier[0] in "#%")
        if modifier[0] in "#%":
            return _trim(value or "", word, modifier)
        is_set = bool(value) if modifier[0] == ":" else value is not None
        if modifier[-1] == "+":
            return word if is_set else ""
        if modifier[-1] == "?" and not is_set:
            raise ValueError(f"{name} {f'is required ({word})' if word else 'is required'}: set the build argument")
        return (value or "") if is_set else word


def _check_length(length: int) -> None:
    if length > limits.DOCKERFILE_BYTES:
        raise ValueError(f"a value is longer than {limits.DOCKERFILE_BYTES >> 10} KiB")


def _match_ends(tokens: list[str], value: str, start: int) -> list[int]:
    """Return each position at which a match from ``start`` can end. A regular expression could backtrack for hours."""
    ends = [start]
    for token in tokens:
        if token == "*" and ends:
            ends = list(range(ends[0], len(value) + 1))
        else:
            ends = [each + 1 for each in ends if each < len(value) and (token == "?" or value[each] == token[-1])]
    return ends


def _tokenize(pattern: str, steps_per_token: int) -> list[str]:
    if "*" in pattern and len(pattern) * steps_per_token > _MATCH_STEPS:
        raise ValueError("a value is too long for its pattern")
    return _PATTERN_TOKEN.findall(pattern)


def _trim(value: str, pattern: str, modifier: str) -> str:
    step = -1 if modifier[0] == "%" else 1
    ends = _match_ends(_tokenize(pattern, len(value))[::step], value[::step], 0) or [0]
    return value[::step][ends[-1] if len(modifier) == 2 else ends[0] :][::step]


def _replace(value: str, pattern: str, replacement: str, *, everywhere: bool) -> str:
    tokens, result, position = _tokenize(pattern, len(value) ** 2), "", 0
    while position < len(value):
        ends = _match_ends(tokens, value, position)
        if not ends or ends[-1] == position:
            result, position = result + value[position], position + 1
            continue
        result, position = result + replacement, ends[-1]
        _check_length(len(result))
        if not everywhere:
            break
    return result + value[position:]
