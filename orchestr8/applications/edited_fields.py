"""Find the fields of an Application's spec that one user has set, and apply only those to the live spec. Pure.

A spec may hold the fields of another user's failed edit, which must not be released in this user's name.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator
from typing import Any

import msgspec

from orchestr8.api.application import ApplicationSpec
from orchestr8.applications.objects import normalize_host

FieldPath = tuple[str, ...]  # JSON names and the keys of list items; it includes everything below it
WHOLE_SPEC: FieldPath = ()
_MAPS = ("env", "databases")
_ORDER = "\0"  # the key that stands for the order of a list


def changed_fields(old: ApplicationSpec, new: ApplicationSpec) -> set[FieldPath]:
    return set(_changed((), msgspec.to_builtins(old), msgspec.to_builtins(new)))


def stated_fields(manifest_spec: object, path: FieldPath = ()) -> set[FieldPath]:
    """Return the fields that a manifest names. It states each of its lists as a whole."""
    if not isinstance(manifest_spec, dict):
        return {path} if path else set()
    return {each for name, value in manifest_spec.items() for each in stated_fields(value, (*path, name))}


def touches(fields: Collection[FieldPath], *names: str) -> bool:
    """Return whether any of the fields lies in one of these top-level fields."""
    return any(each == WHOLE_SPEC or each[0] in names for each in fields)


def with_fields(live: ApplicationSpec, written: ApplicationSpec, fields: Collection[FieldPath]) -> ApplicationSpec:
    """Return ``live`` with these fields of ``written``. Raises ValidationError if they need one of its other fields."""
    own, parents = set(fields), {each[:length] for each in fields for length in range(len(each))}

    def merged(path: FieldPath, base: Any, edited: Any) -> Any:
        if path in own or path not in parents:
            return edited if path in own else base
        old, new = _children(path, base), _children(path, edited)
        keys = {**new, **old} if (*path, _ORDER) in own else {**old, **new}
        kept = {key: value for key in keys if (value := merged((*path, key), old.get(key), new.get(key))) is not None}
        if edited is None and not kept:
            return None
        return kept if isinstance(base if edited is None else edited, dict) else list(kept.values())

    return msgspec.convert(merged((), msgspec.to_builtins(live), msgspec.to_builtins(written)), ApplicationSpec)


def _changed(path: FieldPath, old: Any, new: Any) -> Iterator[FieldPath]:
    if old == new:
        return
    if new is None and len(path) == 1 and (isinstance(old, tuple | list) or path[0] in _MAPS):
        new = type(old)()  # removing the last item must not remove those that another user has added since
    if not (isinstance(new, dict) or (isinstance(new, tuple | list) and path[-1] != "command")):
        yield path
        return
    before, after = _children(path, old), _children(path, new)
    for key in (keys := before | after):
        yield from _changed((*path, key), before.get(key), after.get(key))
    if not isinstance(new, dict) and list(after) != [each for each in keys if each in after]:
        yield (*path, _ORDER)


def _children(path: FieldPath, value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {_item_key(path[-1], each): each for each in value or ()}


def _item_key(field: str, item: Any) -> str:
    if isinstance(item, dict):
        return posixpath.normpath(item["path"]) if field == "volumes" else str(item["name"])
    return normalize_host(item) if field in ("hosts", "redirects") else str(item)
