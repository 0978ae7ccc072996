"""Matches a user's pattern without ``fnmatch``, which takes quadratic time to compile one and caches the result."""

from __future__ import annotations


def matches_wildcard(text: str, pattern: str) -> bool:
    """Return whether the whole text matches. ``*`` stands for any text, and no other character is special."""
    if "*" not in pattern:
        return text == pattern
    first, *middle, last = pattern.split("*")
    if not text.startswith(first):
        return False
    position = len(first)
    for part in filter(None, middle):  # the earliest match leaves the most room for the other parts
        if (position := text.find(part, position)) < 0:
            return False
        position += len(part)
    return text.endswith(last, position)
