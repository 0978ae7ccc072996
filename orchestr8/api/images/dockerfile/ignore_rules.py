"""Matches paths against a .dockerignore file. Pure.

Unlike in .gitignore, every pattern is relative to the root, and an exception can restore a file in an excluded
directory. Source: Docker, "Build context".
"""

from __future__ import annotations

import posixpath
import re

from orchestr8.errors import BadRequest

_TOKEN = re.compile(r"(?:\*\*/?)+|\\.|\[(?:\\.|[^\]\\])+\]|.")


class IgnoreRules:
    """The patterns of one ignore file. Raises BadRequest for an invalid pattern."""

    def __init__(self, text: str = "", file_name: str = "") -> None:
        self._rules: list[tuple[re.Pattern[str], bool]] = []
        self._exception_prefixes: list[str] = []
        for number, line in enumerate(text.splitlines(), start=1):
            if line.startswith("#") or not (line := line.strip()):
                continue
            is_exception = line.startswith("!")
            pattern = posixpath.normpath(line.removeprefix("!").strip()).lstrip("/")
            try:
                self._rules.append((re.compile(f"{_TOKEN.sub(_translate, pattern)}(?:/.*)?", re.DOTALL), is_exception))
            except re.error as error:
                raise BadRequest(f"{file_name} line {number}: {line!r} is not a valid pattern: {error.msg}") from error
            if is_exception:
                self._exception_prefixes.append(re.split(r"[*?\[\\]", pattern)[0])

    def excludes(self, path: str) -> bool:
        """Return whether a relative path is excluded. The last matching pattern decides."""
        return next((not is_exception for rule, is_exception in reversed(self._rules) if rule.fullmatch(path)), False)

    def may_restore_below(self, directory: str) -> bool:
        """Return whether an excluded directory must still be searched."""
        return any(each.startswith(f"{directory}/") or directory.startswith(each) for each in self._exception_prefixes)


def _translate(found: re.Match[str]) -> str:
    token = found[0]
    if token.startswith("**"):
        is_suffix_match = token == "**" and found.start() == 0 and not re.search(r"[*?\[\\]", found.string[2:])
        return ".*" if is_suffix_match or found.end() == len(found.string) else "(?:.*/)?"
    if token in ("[", "\\"):
        raise re.error(f"it has an incomplete {token}")
    return token if token.startswith("[") else {"*": "[^/]*", "?": "[^/]"}.get(token, re.escape(token[-1]))
