"""Recognize a PostgreSQL statement by its words."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.applications.databases.dumps.translation import unquote


def is_cleanup(words: list[str]) -> bool:
    """pg_dump replaces a view with a placeholder to break a cycle."""
    match words:
        case ["drop", _, *_] | ["create", "or", "replace", "view", *_] | ["select", _, ".", "lo_unlink", *_]:
            return True
    return words[0] == "alter" and "drop" in words


def changes_only_owner(words: list[str]) -> bool:
    """A column can be named owner, and a table can be named rename."""
    renames = any(words[at - 1] != "." for at in indexes_of(words, "rename") if at > 2 and at >= len(words) - 5)
    return words[-4] != "," and not (renames and words[-4] != ")")


def indexes_of(words: list[str], word: str) -> Iterator[int]:
    return (at for at, each in enumerate(words) if each == word)


def qualified_names(words: list[str]) -> Iterator[tuple[str, str]]:
    return ((unquote(words[at - 1]), unquote(words[at + 1])) for at in indexes_of(words[:-1], "."))


def subject_of(words: list[str]) -> tuple[str, str]:
    """Return the first qualified name before any definition: that of the object, or of the table that it is part of."""
    end = next((at for at, each in enumerate(words) if each in ("(", "as")), len(words))
    return next(qualified_names(words[:end]), ("", ""))
