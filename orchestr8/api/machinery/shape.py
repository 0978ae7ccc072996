"""Introspection of model classes: each class's shape is derived from its annotations once and cached.

Decoding, OpenAPI, strategic merge and unknown-field checks all walk these shapes instead of the annotations.
"""

from __future__ import annotations

import datetime as dt
import types
import typing
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Annotated, Any, Literal

import msgspec

from orchestr8.api.fields import ApiStruct

Form = Literal["scalar", "object", "list", "map", "free"]
Scalar = Literal["string", "integer", "number", "boolean", "time", "bytes", "quantity", "int-or-string"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """The shape of a value.

    A "scalar" has a ``scalar`` type. An "object" has a class, or ``fields`` if it is described only by a schema (a
    custom kind); ``members`` handles both cases. A "list" or "map" has an ``item``. A "free" value can be any JSON, and
    is kept as the original text if ``raw`` is set.
    """

    form: Form
    scalar: Scalar = "string"
    micro: bool = False
    raw: bool = False
    cls: type[ApiStruct] | None = None
    item: Shape | None = None
    fields: Mapping[str, FieldInfo] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class FieldInfo:
    """A field of a model: its JSON name, attribute, shape and ``fields.about`` annotation.

    A ``required`` field is always present in our JSON. If ``atomic`` is None, the field's class decides.
    """

    name: str
    attribute: str
    shape: Shape
    required: bool
    description: str = ""
    zero_matters: bool = False
    merge_key: str | None = None
    list_type: str | None = None
    map_keys: tuple[str, ...] = ()
    strategy: str | None = None
    atomic: bool | None = None
    default: Any = None


@cache
def fields_of(cls: type[ApiStruct]) -> dict[str, FieldInfo]:
    """Return the fields of ``cls`` by JSON name, in the order of declaration."""
    fields: dict[str, FieldInfo] = {}
    for field in msgspec.structs.fields(cls):
        notes, inner = _unwrap(field.type)
        extra = {key: value for note in notes for key, value in (note.extra or {}).items()}
        description = next((note.description for note in notes if note.description), "")
        fields[field.encode_name] = FieldInfo(
            name=field.encode_name,
            attribute=field.name,
            shape=_shape(inner, extra),
            # msgspec stores a {} default as the factory dict
            required=field.default_factory not in (msgspec.NODEFAULT, dict),
            description=description,
            zero_matters=bool(extra.get("zero_matters")),
            merge_key=extra.get("merge_key"),
            list_type=extra.get("list_type"),
            map_keys=tuple(extra.get("map_keys", ())),
            strategy=extra.get("strategy"),
            atomic=extra.get("atomic"),
            default=extra.get("default"),
        )
    return fields


def members(shape: Shape) -> Mapping[str, FieldInfo]:
    """Return the fields of an object's shape by JSON name. Any other shape has none."""
    if shape.fields is not None:
        return shape.fields
    return fields_of(shape.cls) if shape.cls is not None else {}


def is_atomic(cls: type[ApiStruct]) -> bool:
    """Return whether server-side apply replaces objects of this class as a whole, such as references."""
    return bool(getattr(cls, "ATOMIC", False))


def reachable(roots: typing.Iterable[type[ApiStruct]]) -> list[type[ApiStruct]]:
    """Return ``roots`` and all classes nested in them, without duplicates, in breadth-first order."""
    seen: dict[type[ApiStruct], None] = {}
    queue = list(roots)
    while queue:
        cls = queue.pop(0)
        if cls in seen:
            continue
        seen[cls] = None
        for field in fields_of(cls).values():
            shape: Shape | None = field.shape
            while shape is not None:
                if shape.cls is not None:
                    queue.append(shape.cls)
                shape = shape.item
    return list(seen)


def _unwrap(hint: Any) -> tuple[list[msgspec.Meta], Any]:
    """Return a type hint's annotations and the underlying type. ``X | None`` is treated as X."""
    notes: list[msgspec.Meta] = []
    while True:
        if typing.get_origin(hint) is Annotated:
            notes += [note for note in typing.get_args(hint)[1:] if isinstance(note, msgspec.Meta)]
            hint = typing.get_args(hint)[0]
            continue
        if typing.get_origin(hint) in (typing.Union, types.UnionType):
            members = [member for member in typing.get_args(hint) if member is not type(None)]
            if len(members) == 1:
                hint = members[0]
                continue
        return notes, hint


_SCALARS: dict[type, Scalar] = {
    bool: "boolean",
    int: "integer",
    float: "number",
    str: "string",
    bytes: "bytes",
    dt.datetime: "time",
}


def _shape(hint: Any, extra: dict[str, Any]) -> Shape:
    origin = typing.get_origin(hint)
    if origin in (typing.Union, types.UnionType):
        structs = [
            member for member in typing.get_args(hint) if isinstance(member, type) and issubclass(member, ApiStruct)
        ]
        return Shape(form="object", cls=structs[0]) if structs else Shape(form="scalar", scalar="int-or-string")
    if origin is tuple:
        return Shape(form="list", item=_item(typing.get_args(hint)[0]))
    if origin is dict:
        value = typing.get_args(hint)[1]
        return Shape(form="free") if value is Any else Shape(form="map", item=_item(value))
    if hint in (Any, msgspec.Raw):
        return Shape(form="free", raw=hint is msgspec.Raw)
    if isinstance(hint, type) and issubclass(hint, ApiStruct):
        return Shape(form="object", cls=hint)
    if extra.get("quantity"):
        return Shape(form="scalar", scalar="quantity")
    return Shape(form="scalar", scalar=_SCALARS[hint], micro=bool(extra.get("micro")))


def _item(hint: Any) -> Shape:
    notes, inner = _unwrap(hint)
    return _shape(inner, {key: value for note in notes for key, value in (note.extra or {}).items()})
