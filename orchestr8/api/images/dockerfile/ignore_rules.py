"""Matches paths against a .dockerignore file. Pure.

Unlike in .gitignore, every pattern is relative to the root, and an exception can restore a file in an excluded
directory. Source: Docker, "Build context".
"""

from __future__ import annotations

import enum
import posixpath
import re

from orchestr8.errors import BadRequest

_TOKEN = re.compile(r"(?:\*\*/?)+|\\.|\[(?:\\.|[^\]\\])+\]|.")


class _Wildcard(enum.Enum):
    CHARACTER = "?"
    NAME = "*"
    DIRECTORIES = "**/"
    ANYTHING = "**"


_Token = str | re.Pattern[str] | _Wildcard


class IgnoreRules:
    """The patterns of one ignore file. An invalid pattern raises BadRequest, or ValueError if it is not from a file."""

    def __init__(self, text: str = "", file_name: str = "") -> None:
        self._rules: list[tuple[list[_Token], bool]] = []
        self._exception_prefixes: list[str] = []
        for number, line in enumerate(text.split("\n"), start=1):
            if line.startswith("#") or not (line := line.strip()):
                continue
            is_exception = line.startswith("!")
            pattern = posixpath.normpath(line.removeprefix("!").strip()).lstrip("/")
            try:
                self._rules.append((list(map(_parse_token, _TOKEN.finditer(pattern))), is_exception))
            except re.error as error:
                problem = f"{line!r} is not a valid pattern: {error.msg}"
                raise (
                    BadRequest(f"{file_name} line {number}: {problem}") if file_name else ValueError(problem)
                ) from error
            if is_exception:
                self._exception_prefixes.append(re.split(r"[*?\[\\]", pattern)[0])

    def excludes(self, path: str) -> bool:
        """Return whether a relative path is excluded. The last matching pattern decides."""
        subject = _Subject(path)
        return next((not is_exception for rule, is_exception in reversed(self._rules) if subject.matches(rule)), False)

    def may_restore_below(self, directory: str) -> bool:
        """Return whether an excluded directory must still be searched."""
        return any(each.startswith(f"{directory}/") or directory.startswith(each) for each in self._exception_prefixes)


class _Subject:
    """A path that patterns are matched against.

    A set of positions in the path is an integer with one bit for each. A match advances the set of all positions at
    which the pattern so far can end, so it takes one step for each token and never backtracks.
    """

    def __init__(self, text: str) -> None:
        self._text, self._end = text, 1 << len(text)
        self._positions: dict[_Token, int] = {}
        for position, character in enumerate(text):
            self._positions[character] = self._positions.get(character, 0) | 1 << position
        self._slashes = self._positions.get("/", 0)
        self._positions[_Wildcard.CHARACTER] = self._others = self._end - 1 - self._slashes

    def matches(self, tokens: list[_Token]) -> bool:
        """Return whether the tokens match the whole path, or a directory above it."""
        ends = 1
        for token in tokens:
            if not (ends := self._advance(ends, token)):
                return False
        return bool(ends & (self._slashes | self._end))

    def _advance(self, ends: int, token: _Token) -> int:
        if token is _Wildcard.NAME:  # the carry of the addition runs to the next slash
            return ends | ((ends & self._others) + self._others) ^ self._others
        if token is _Wildcard.ANYTHING or token is _Wildcard.DIRECTORIES:
            later = 2 * self._end - (ends & -ends)
            return later if token is _Wildcard.ANYTHING else ends | (later & self._slashes) << 1
        if isinstance(token, re.Pattern) and token not in self._positions:
            self._positions[token] = sum(1 << found.start() for found in token.finditer(self._text))
        return (ends & self._positions.get(token, 0)) << 1


def _parse_token(found: re.Match[str]) -> _Token:
    token = found[0]
    if token.startswith("**"):
        is_suffix_match = token == "**" and found.start() == 0 and not re.search(r"[*?\[\\]", found.string[2:])
        return _Wildcard.ANYTHING if is_suffix_match or found.end() == len(found.string) else _Wildcard.DIRECTORIES
    if token in ("[", "\\"):
        raise re.error(f"it has an incomplete {token}")
    if token.startswith("["):
        # Python warns about characters that it reserves for set operations, as in Docker's [[] for a bracket.
        return re.compile("[" + re.sub(r"(\\.)|[\[&|~]|(?<=.-)-", lambda each: each[1] or f"\\{each[0]}", token[1:]))
    return _Wildcard(token) if token in ("*", "?") else token[-1]
