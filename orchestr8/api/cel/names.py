"""Escape field names. Source: Kubernetes, "Validation rules", section on escaping.

A field name that is not a valid CEL identifier is escaped: ``my-field`` becomes ``my__dash__field``.
"""

from __future__ import annotations

import re
from functools import lru_cache

RESERVED = frozenset(
    [
        "true",
        "false",
        "null",
        "in",
        "as",
        "break",
        "const",
        "continue",
        "else",
        "for",
        "function",
        "if",
        "import",
        "let",
        "loop",
        "package",
        "namespace",
        "return",
        "var",
        "void",
        "while",
    ]
)
_ESCAPES = {"__": "__underscores__", ".": "__dot__", "-": "__dash__", "/": "__slash__"}
_SPECIAL = re.compile(r"__|[./-]")
_UNESCAPES = {escape: text for text, escape in _ESCAPES.items()} | {f"__{word}__": word for word in RESERVED}
_ESCAPED = re.compile("|".join(map(re.escape, _UNESCAPES)))


@lru_cache(4_096)
def escaped(name: str) -> str:
    """Return the name that an expression uses for a field."""
    if name in RESERVED:
        return f"__{name}__"
    return _SPECIAL.sub(lambda match: _ESCAPES[match[0]], name)


def unescaped(name: str) -> str:
    """Return the name that a field has in the object, given its name in an expression."""
    return _ESCAPED.sub(lambda match: _UNESCAPES[match[0]], name)
