"""Escape the names of fields. Source: Kubernetes, "Validation rules", section on escaping.

A field whose name is no identifier of the language is found under an escaped one (``my-field``: ``my__dash__field``).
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
_MEANT = {escape: text for text, escape in _ESCAPES.items()} | {f"__{word}__": word for word in RESERVED}
_ESCAPED = re.compile("|".join(map(re.escape, _MEANT)))


@lru_cache(4_096)
def escaped(name: str) -> str:
    """Return the name under which an expression finds a field."""
    if name in RESERVED:
        return f"__{name}__"
    return _SPECIAL.sub(lambda match: _ESCAPES[match[0]], name)


def unescaped(name: str) -> str:
    """Return the name that a field has in the object, given its name in an expression."""
    return _ESCAPED.sub(lambda match: _MEANT[match[0]], name)
