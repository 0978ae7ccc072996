"""Show how two versions of an object differ, without the values of Secrets. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from orchestr8.manifests import yaml_values
from orchestr8.manifests.user_fields import Document, authored_part

_NAMED_FIELDS = 3
_VALUE_CHARS = 80
_HIDDEN = "***"
_VARIABLE = re.compile(r"\.containers\[[^]]+\]\.env\[(.+)\]$")


def mask_secrets(before: Document | None, after: Document | None) -> tuple[Document | None, Document | None]:
    """Return both versions, with Secret values replaced by markers that only show whether they changed."""
    if all(each is None or (each.get("apiVersion"), each.get("kind")) != ("v1", "Secret") for each in (before, after)):
        return before, after
    values = [(document or {}).get("data") or {} for document in (before, after)]

    def mask_values(document: Document | None, changed: str) -> Document | None:
        if document is None or not document.get("data"):
            return document
        markers = {
            key: _HIDDEN if all(each.get(key, value) == value for each in values) else f"{_HIDDEN} ({changed})"
            for key, value in document["data"].items()
        }
        return {**document, "data": markers}

    return mask_values(before, "before"), mask_values(after, "after")


def as_yaml_pair(before: Document | None, after: Document | None) -> tuple[str, str]:
    """Return the user-written part of both versions as YAML, for a line diff. None becomes ""."""
    old, new = _comparable(before, after)
    return yaml_values.dump(old) if old else "", yaml_values.dump(new) if new else ""


def summary(before: Document, after: Document, *, names_variables: bool = False) -> str:
    """Summarise the first few changed fields in one line, such as ``spec.replicas: 2 → 3``.

    With ``names_variables``, a container's variable is one field, which has its name in place of its path.
    """
    changes = list(_changes("", *_comparable(before, after), names_variables=names_variables))
    more = len(changes) - _NAMED_FIELDS
    return "; ".join(changes[:_NAMED_FIELDS]) + (f"; and {more} more" if more > 0 else "")


def _comparable(before: Document | None, after: Document | None) -> tuple[Document | None, Document | None]:
    return mask_secrets(before and authored_part(before), after and authored_part(after))


def _changes(path: str, before: Any, after: Any, *, names_variables: bool) -> Iterator[str]:
    if before == after:
        return
    if names_variables and (variable := _VARIABLE.search(path)):
        path, before, after = f"variable {variable[1]}", _value_of(before), _value_of(after)
        if before == after:
            yield f"{path} changed"
            return
    old, new = _members(before), _members(after)
    if old is not None and new is not None and (old or new):
        for step in {**old, **new}:
            yield from _changes(
                f"{path}{step}".removeprefix("."), old.get(step), new.get(step), names_variables=names_variables
            )
    elif after is None:
        yield f"{path} removed"
    elif before is None:
        yield f"{path}: {_short(after)}" if _short(after) else f"{path} added"
    else:
        yield f"{path}: {_short(before)} → {_short(after)}" if _short(before) and _short(after) else f"{path} changed"


def _value_of(variable: Document | None) -> str | None:
    """A value from another object, such as a Secret, counts as hidden."""
    return None if variable is None else _HIDDEN if "valueFrom" in variable else variable.get("value", "")


def _members(value: Any) -> dict[str, Any] | None:
    """Return the children of a mapping or a list of named items, keyed by path step. Otherwise return None."""
    if value is None:
        return {}
    if isinstance(value, dict):
        return {f".{name}": item for name, item in value.items()}
    if isinstance(value, list) and value and all(isinstance(item, dict) and "name" in item for item in value):
        named = {f"[{item['name']}]": item for item in value}
        return named if len(named) == len(value) else None
    return None


def _short(value: Any) -> str:
    """Format a value for a one-line summary, or return "" if it is too long or masked."""
    text = value if isinstance(value, str) and value else json.dumps(value, ensure_ascii=False)
    return text if len(text) <= _VALUE_CHARS and "\n" not in text and not text.startswith(_HIDDEN) else ""
