"""A fast parser for the simple block-style YAML in which programs write kubeconfigs. Pure.

Importing the YAML library would be a seventh of the run time of `orchestr8 get`. Anything that is not clearly simple is
left to that library: comments, quotes, numbers, blank lines, anchors, multi-line values and all errors.
"""

from __future__ import annotations

import re
from typing import Any

_KEY = re.compile(r"([A-Za-z][-A-Za-z]{0,60}):(?: (?=.)|$)")
_TEXT = re.compile(r"[A-Za-z/][-+./:=@_0-9A-Za-z]*(?<!:)")
_CONSTANTS = {"true": True, "false": False, "null": None, '""': ""}
_RESERVED_WORDS = ("y", "n", "yes", "no", "on", "off", "true", "false", "null")
_INDENT_MAX = 24

_Lines = list[tuple[int, str]]  # (indent, text) in reverse order


class NotPlain(Exception):
    """The text needs a full YAML parser."""


def read(text: str) -> dict[str, Any]:
    """Parse the text as a mapping. Raises NotPlain."""
    lines = [(len(line) - len(rest := line.lstrip(" ")), rest) for line in text.removesuffix("\n").split("\n")[::-1]]
    document = _object(lines, 0)
    if lines:
        raise NotPlain
    return document


def _object(lines: _Lines, indent: int) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    while lines and lines[-1][0] == indent:
        key = _KEY.match(line := lines.pop()[1])
        if key is None or key[1].lower() in _RESERVED_WORDS or indent > _INDENT_MAX:
            raise NotPlain
        fields[key[1]] = _scalar(line[key.end() :]) if line[key.end() :] else _block(lines, indent)
    return fields


def _block(lines: _Lines, key_indent: int) -> Any:
    """Parse the block under a key. List items may have the same indent as the key."""
    indent, line = lines[-1] if lines else (-1, "")
    if indent < key_indent or not line.startswith("- "):
        return _object(lines, indent) if indent > key_indent else None
    items: list[Any] = []
    while lines and lines[-1][0] == indent and lines[-1][1].startswith("- "):
        line = lines.pop()[1][2:]
        if _KEY.match(line):
            lines.append((indent + 2, line))
            items.append(_object(lines, indent + 2))
        else:
            items.append(_scalar(line))
    return items


def _scalar(word: str) -> Any:
    if word in _CONSTANTS:
        return _CONSTANTS[word]
    if word == "{}":
        return {}
    if not _TEXT.fullmatch(word) or word.lower() in _RESERVED_WORDS:
        raise NotPlain
    return word
