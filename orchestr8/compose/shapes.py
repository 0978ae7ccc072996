"""Walk a Compose file using the key table, to expand short syntax, merge files and find unsupported keys. Pure.

A shape is a function from values.py, a dict of field shapes, or an instance of one of the classes here.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any

from orchestr8.compose import values

Shape = Any
_MAX_ITEMS = 65_535  # a few bytes of port ranges can expand to millions of items


class KeyProblem(ValueError):
    """An invalid key or value. The message starts with the key's path."""

    def __init__(self, path: str, problem: str) -> None:
        super().__init__(f"{path}: {problem}" if path else problem)


@dataclass(frozen=True, slots=True)
class ListOf:
    """A list, or a single item. ``expand`` returns the long forms of an item.

    A later file adds items, and replaces items with the same ``identity``.
    """

    item: Shape
    expand: Callable[[Any], list[Any]] = lambda item: [item]
    identity: Callable[[Any], Hashable] = repr


@dataclass(frozen=True, slots=True)
class MapOf:
    """A map with user-defined keys."""

    item: Shape


@dataclass(frozen=True, slots=True)
class Short:
    """A value that ``expand`` converts to the long syntax."""

    expand: Callable[[Any], Any]
    shape: Shape


@dataclass(frozen=True, slots=True)
class Required:
    """A required field."""

    shape: Shape


@dataclass(frozen=True, slots=True)
class UnsupportedKey:
    """An unsupported key. ``harmless`` lists the values that match the actual behaviour anyway.

    If ``is_refused`` is set, a file with this key is rejected, because ignoring the key would be unsafe or clearly
    wrong.
    """

    why: str
    is_refused: bool = False
    harmless: tuple[Any, ...] = ()


def long_form(value: Any, shape: Shape, path: str = "") -> Any:
    """Return a value in the long syntax, without the user's ``x-`` keys. Raises KeyProblem."""
    try:
        match shape:
            case UnsupportedKey():
                return value
            case Required():
                return long_form(value, shape.shape, path)
            case Short():
                return long_form(shape.expand(value), shape.shape, path)
            case ListOf():
                return _list(value if isinstance(value, list) else [value], shape, path)
            case MapOf():
                return {name: long_form(item, shape.item, f"{path}.{name}") for name, item in _map(value).items()}
            case dict():
                return _fields(_map(value), shape, path)
        return shape(value)
    except KeyProblem:
        raise
    except ValueError as error:
        raise KeyProblem(path, str(error)) from error


def _map(value: Any) -> dict[str, Any]:
    if value is not None and not isinstance(value, dict):
        raise ValueError(f"expected a map, not {'a list' if isinstance(value, list) else 'a string'}")
    return value or {}


def _list(items: list[Any], shape: ListOf, path: str) -> list[Any]:
    long_items = ((index, each) for index, item in enumerate(items) for each in shape.expand(item))
    if len(expanded := list(islice(long_items, _MAX_ITEMS + 1))) > _MAX_ITEMS:
        raise ValueError(f"the list has more than {_MAX_ITEMS} items, counting each port of a range: shorten it")
    return _distinct([long_form(each, shape.item, f"{path}[{index}]") for index, each in expanded], shape)


def _distinct(items: list[Any], shape: ListOf) -> list[Any]:
    return list({shape.identity(item): item for item in items}.values())


def _fields(value: dict[str, Any], shape: dict[str, Shape], path: str) -> dict[str, Any]:
    fields = {}
    for key, item in value.items():
        place = f"{path}.{key}".lstrip(".")
        if key.startswith("x-") and key not in shape:
            # Unlike a misspelling of our own key, a longer name such as x-orchestr8-base is the user's.
            for own in difflib.get_close_matches(
                key.lower(), [each for each in shape if each.startswith("x-")], 1, 0.9
            ):
                if not key.startswith(own):
                    raise KeyProblem(place, f"unknown key: did you mean {own}?")
            continue
        if key not in shape:
            raise KeyProblem(place, "unknown Compose key" + _suggestion(key, shape, item, is_top=not path))
        if item is not None or shape[key] is values.command:  # null restores the image's command
            fields[key] = long_form(item, shape[key], place)
    for key, inner in shape.items():
        if isinstance(inner, Required) and key not in fields:
            raise KeyProblem(f"{path}.{key}", "this key is required")
    return fields


def _suggestion(key: str, shape: dict[str, Shape], item: Any, *, is_top: bool) -> str:
    if is_top and key in ("apiVersion", "kind"):
        return ": this is a Kubernetes manifest; use `orchestr8 apply -f FILE`"
    if is_top and isinstance(item, dict) and ("image" in item or "build" in item):
        return ": a service belongs under `services:`"
    similar = difflib.get_close_matches(key.lower(), shape, n=1)
    return f": did you mean {similar[0]}?" if similar else ": check the indentation; custom keys must start with x-"


def merged(base: Any, later: Any, shape: Shape) -> Any:
    """Merge two files in the long syntax, without modifying either."""
    while isinstance(shape, Short | Required):
        shape = shape.shape
    if isinstance(shape, ListOf):
        return _distinct([*base, *later], shape)
    if shape is values.extra_hosts:
        return list(dict.fromkeys((*base, *later)))
    if not isinstance(shape, dict | MapOf):
        return later
    both = {
        key: merged(base[key], later[key], shape.item if isinstance(shape, MapOf) else shape.get(key))
        for key in later
        if key in base
    }
    return {**base, **later, **both}


def without(value: Any, path: tuple[str, ...]) -> Any:
    """Return a value without the key at a path."""
    if not path or not isinstance(value, dict) or path[0] not in value:
        return value
    if len(path) == 1:
        return {key: item for key, item in value.items() if key != path[0]}
    return {**value, path[0]: without(value[path[0]], path[1:])}


def unsupported_keys(value: Any, shape: Shape, path: str = "") -> Iterator[tuple[str, UnsupportedKey]]:
    """Yield the path and rule of each unsupported key in a value in the long syntax."""
    match shape:
        case UnsupportedKey() if value not in (None, "", [], {}, *shape.harmless):
            yield path, shape
        case Short() | Required():
            yield from unsupported_keys(value, shape.shape, path)
        case ListOf():
            for index, item in enumerate(value):
                yield from unsupported_keys(item, shape.item, f"{path}[{index}]")
        case MapOf():
            for name, item in value.items():
                yield from unsupported_keys(item, shape.item, f"{path}.{name}")
        case dict():
            for key, item in value.items():
                yield from unsupported_keys(item, shape.get(key), f"{path}.{key}".lstrip("."))
