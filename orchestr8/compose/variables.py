"""Interpolate variables and parse env files as Docker Compose does. Pure.

Source: the Compose specification, "Interpolation" and "Env_file format".
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Mapping

from orchestr8 import limits
from orchestr8.errors import BadRequest

_NAME = r"[_a-zA-Z][_a-zA-Z0-9]*"
_REFERENCE = re.compile(rf"\$(?:(\$)|({_NAME})|\{{)")
_BRACED = re.compile(rf"({_NAME})(?:(:?)([-+?])(.*))?", re.DOTALL)
_NESTING = 32
_INSERTED_CHARS_MAX = 8 * limits.MIB
_BLANK = re.compile(r"(?:\s+|#.*)*")
_KEY = re.compile(r"(?:export[ \t]+)?([\w.\[\]-]+)[^\S\n]*(?:([=:])[^\S\n]*|$)", re.MULTILINE)
_QUOTED = re.compile(r"""(["'])((?:\\.|(?!\1)[^\\])*)\1""", re.DOTALL)
_ESCAPE = re.compile(r"\\(.)")
_ESCAPES = dict(zip('abfnrtv"\\', '\a\b\f\n\r\t\v"\\', strict=True)) | {"$": "$$"}


class VariableUsage:
    """The references of one project or env file so far. ``unset`` has the names with no value and no default."""

    def __init__(self) -> None:
        self.unset: set[str] = set()
        self._inserted_chars = 0

    def count(self, inserted: str) -> str:
        """Return the text, or raise ValueError. Without a common limit, a few references could fill the memory."""
        self._inserted_chars += len(inserted)
        if self._inserted_chars > _INSERTED_CHARS_MAX:
            limit = f"{_INSERTED_CHARS_MAX // limits.MIB} MiB"
            raise ValueError(f"the variables expand to more than {limit} in total: use fewer or shorter ones")
        return inserted


def interpolate(text: str, variables: Mapping[str, str], usage: VariableUsage, nesting: int = 0) -> str:
    """Replace ``$NAME``, ``${NAME}``, ``${NAME:-default}`` and similar forms in the text. Raises ValueError.

    Names with no value and no default expand to an empty string.
    """
    pieces, position = [], 0
    while match := _REFERENCE.search(text, position):
        end = match.end() if match[1] or match[2] else _find_closing_brace(text, match.end())
        inner = match[2] or text[match.end() : end - 1]
        pieces += [text[position : match.start()], match[1] or _value(inner, variables, usage, nesting)]
        position = end
    return "".join([*pieces, text[position:]])


def _find_closing_brace(text: str, start: int) -> int:
    """Return the position after the brace that closes the one before ``start``."""
    depth = 1
    for position in range(start, len(text)):
        depth += {"{": 1, "}": -1}.get(text[position], 0)
        if not depth:
            return position + 1
    raise ValueError("unclosed ${: write $$ for a literal dollar sign")


def _value(inner: str, variables: Mapping[str, str], usage: VariableUsage, nesting: int) -> str:
    match = _BRACED.fullmatch(inner)
    if match is None or nesting > _NESTING:
        raise ValueError(f"${{{inner[:40]}}} is not a valid variable: write $$ for a literal dollar sign")
    name, colon, operator, other = match.groups()
    value = variables.get(name)
    is_set = bool(value) if colon else value is not None
    if operator == "?" and not is_set:
        reason = interpolate(other, variables, usage, nesting + 1)
        raise ValueError(f"the variable {name} must be set in .env or the environment" + (reason and f": {reason}"))
    if operator == ("+" if is_set else "-"):
        return interpolate(other, variables, usage, nesting + 1)
    if value is None and not operator:
        usage.unset.add(name)
    return usage.count(value or "")


def parse_env_file(
    text: str, variables: Mapping[str, str], usage: VariableUsage, *, raw: bool = False
) -> dict[str, str]:
    """Return the variables of an env file. Raises ValueError, which names the line but never a value.

    Values may reference ``variables`` and earlier lines. The ``raw`` format supports neither references nor quotes.
    """
    found: dict[str, str] = {}
    known, position = ChainMap(dict(variables), found), 0
    while (position := _BLANK.match(text, position).end()) < len(text):  # type: ignore[union-attr]
        start = position
        try:
            key = _KEY.match(text, position)
            if key is None:
                raise ValueError("expected NAME=VALUE, with letters, digits and _ in the name")
            position = key.end()
            if key[2]:
                found[key[1]], position = _line(text, position) if raw else _env_value(text, position, known, usage)
            elif key[1] in variables:
                found[key[1]] = variables[key[1]]
        except ValueError as error:
            line = text.count("\n", 0, start) + 1
            raise ValueError(f"line {line}: {error}") from error
    return found


def format_env_file(variables: Mapping[str, str]) -> str:
    """Return the env file that has exactly these variables. Raises BadRequest for a name that it cannot hold."""
    for name in variables:
        if (key := _KEY.match(name)) is None or key[1] != name:
            raise BadRequest(f"{name[:80]}: a variable's name must have only letters, digits and _")
    escapes = str.maketrans({text: f"\\{letter}" for letter, text in (_ESCAPES | {"$": "$"}).items()})
    return "".join(f'{name}="{text.translate(escapes)}"\n' for name, text in variables.items())


def _line(text: str, position: int) -> tuple[str, int]:
    end = found if (found := text.find("\n", position)) >= 0 else len(text)
    return text[position:end], end


def _env_value(text: str, position: int, variables: Mapping[str, str], usage: VariableUsage) -> tuple[str, int]:
    if not text.startswith(('"', "'"), position):
        line, end = _line(text, position)
        return interpolate(line.partition(" #")[0].rstrip(), variables, usage), end
    quoted = _QUOTED.match(text, position)
    if quoted is None:
        raise ValueError("a quotation mark is not closed")
    if quoted[1] == "'":
        return quoted[2].replace("\\'", "'"), quoted.end()
    plain = _ESCAPE.sub(lambda match: _ESCAPES.get(match[1], match[0]), quoted[2])
    return interpolate(plain, variables, usage), quoted.end()
