"""Walk a Compose file along the table of its keys: bring it into the long syntax, merge files, find what is not done.

Pure. A shape is a function of values.py, a dict of the shapes of fields, or one of the classes here.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from typing import Any

from orchestr8.compose import values

Shape = Any


class KeyProblem(ValueError):
    """Raised for a key or value that is wrong; its text begins with the key's path."""

    def __init__(self, path: str, problem: str) -> None:
        super().__init__(f"{path}: {problem}" if path else problem)


@dataclass(frozen=True, slots=True)
class ListOf:
    """Describe a list, or one item alone. ``expand`` returns the long forms of an item.

    A later file adds items, and replaces those of the same ``identity``.
    """

    item: Shape
    expand: Callable[[Any], list[Any]] = lambda item: [item]
    identity: Callable[[Any], Hashable] = repr


@dataclass(frozen=True, slots=True)
class MapOf:
    """Describe a map whose keys the user chooses."""

    item: Shape


@dataclass(frozen=True, slots=True)
class Short:
    """Describe a value that ``expand`` brings into the long syntax."""

    expand: Callable[[Any], Any]
    shape: Shape


@dataclass(frozen=True, slots=True)
class Required:
    """Describe a field that must be given."""

    shape: Shape


@dataclass(frozen=True, slots=True)
class NotDone:
    """Describe a key that is not carried out. ``harmless`` are values that ask for what happens anyway.

    A file with a key that ``is_refused`` does not run, because it would be unsafe or plainly wrong without it.
    """

    why: str
    is_refused: bool = False
    harmless: tuple[Any, ...] = ()


def long_form(value: Any, shape: Shape, path: str = "") -> Any:
    """Return a value in the long syntax, without ``x-`` keys. Raises KeyProblem."""
    try:
        match shape:
            case NotDone():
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
        raise ValueError(f"a map of keys is expected, not {'a list' if isinstance(value, list) else 'text'}")
    return value or {}


def _list(items: list[Any], shape: ListOf, path: str) -> list[Any]:
    expanded = [(index, each) for index, item in enumerate(items) for each in shape.expand(item)]
    return _distinct([long_form(each, shape.item, f"{path}[{index}]") for index, each in expanded], shape)


def _distinct(items: list[Any], shape: ListOf) -> list[Any]:
    return list({shape.identity(item): item for item in items}.values())


def _fields(value: dict[str, Any], shape: dict[str, Shape], path: str) -> dict[str, Any]:
    fields = {}
    for key, item in value.items():
        place = f"{path}.{key}".lstrip(".")
        if key.startswith("x-"):
            continue
        if key not in shape:
            raise KeyProblem(place, "Compose has no such key" + _suggestion(key, shape, item, is_top=not path))
        if item is not None or shape[key] is values.command:  # null brings back the image's command
            fields[key] = long_form(item, shape[key], place)
    for key, inner in shape.items():
        if isinstance(inner, Required) and key not in fields:
            raise KeyProblem(f"{path}.{key}", "it is missing")
    return fields


def _suggestion(key: str, shape: dict[str, Shape], item: Any, *, is_top: bool) -> str:
    if is_top and key in ("apiVersion", "kind"):
        return ": this is a manifest of Kubernetes, for `orchestr8 apply -f`"
    if is_top and isinstance(item, dict) and ("image" in item or "build" in item):
        return ": a service belongs below `services:`"
    similar = difflib.get_close_matches(key.lower(), shape, n=1)
    return f": did you mean {similar[0]}?" if similar else ": is it indented as it should be? Own keys begin with x-"


def merged(base: Any, later: Any, shape: Shape) -> Any:
    """Return what two files say together, both in the long syntax. Neither is changed."""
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


def not_done(value: Any, shape: Shape, path: str = "") -> Iterator[tuple[str, NotDone]]:
    """Yield each key of a value in the long syntax that asks for what is not carried out, with its path."""
    match shape:
        case NotDone() if value not in (None, "", [], {}, *shape.harmless):
            yield path, shape
        case Short() | Required():
            yield from not_done(value, shape.shape, path)
        case ListOf():
            for index, item in enumerate(value):
                yield from not_done(item, shape.item, f"{path}[{index}]")
        case MapOf():
            for name, item in value.items():
                yield from not_done(item, shape.item, f"{path}.{name}")
        case dict():
            for key, item in value.items():
                yield from not_done(item, shape.get(key), f"{path}.{key}".lstrip("."))
