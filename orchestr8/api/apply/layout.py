"""Split a value, according to its shape, into parts that can be owned separately: fields, map keys and list items.

Atomic values have no parts. In a free-form value, objects are owned key by key and lists as a whole. Source:
Kubernetes, "Server-Side Apply", section on merge strategy.
"""

from __future__ import annotations

from functools import cache
from typing import Any, Literal, NamedTuple

import msgspec

from orchestr8.api.apply.field_sets import ITSELF, Fields
from orchestr8.api.encoding import base64_text
from orchestr8.api.fields import ApiStruct
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.shape import FieldInfo, Shape, is_atomic, members

IDENTITY = ("name", "namespace", "uid", "resourceVersion")
SERVER_METADATA = {*IDENTITY, "creationTimestamp", "generation", "managedFields", "selfLink"}
_encode = msgspec.json.Encoder(order="sorted").encode


class Layout:
    """Describes which parts of a value can be owned separately.

    The structure is "atomic" (one owner), "object" (owned by field), "map" (by key), "items" (a list owned by item key)
    or "set" (a list owned by item value). A kind's layout is built once and used for every write. The layouts of its
    parts are built lazily and cached.
    """

    __slots__ = ("_children", "_defaults", "_shape", "keys", "structure")

    def __init__(self, shape: Shape, field: FieldInfo | None = None) -> None:
        self._shape = shape
        self._children: dict[str, Layout] = {}
        self.structure = _ownership(shape, field)
        self.keys = field.map_keys if field is not None and self.structure == "items" else ()
        item_fields = members(shape.item) if shape.item is not None else {}
        self._defaults = {
            key: item_fields[key].default for key in self.keys if key in item_fields and item_fields[key].default
        }

    def parts(self, value: Any) -> dict[str, Any] | None:
        """Return the parts of ``value`` keyed by their field set step, or None if it is owned as a whole.

        Of duplicate items, the first is used. A value that does not match its shape has no parts; decoding rejects it
        later.
        """
        match self.structure:
            case "object" | "map":
                return {f"f:{name}": item for name, item in value.items()} if isinstance(value, dict) else None
            case "items" | "set" if isinstance(value, list):
                items: dict[str, Any] = {}
                for item in value:
                    items.setdefault(self.step(item), item)
                return items
        return None

    def step(self, item: Any) -> str:
        """Return the field set step that identifies a list item."""
        if self.structure == "set":
            return f"v:{_encode(item).decode()}"
        values = item if isinstance(item, dict) else {}
        keys = {key: values.get(key, self._defaults.get(key)) for key in self.keys}
        return f"k:{_encode({key: value for key, value in keys.items() if value is not None}).decode()}"

    def same(self, one: Any, other: Any) -> bool:
        """Return whether two values are equivalent. Quantities and bytes have several spellings."""
        if one == other or self._shape.scalar not in ("quantity", "bytes"):
            return bool(one == other)
        if self._shape.scalar == "bytes":
            return bool(base64_text.strip_line_breaks(one) == base64_text.strip_line_breaks(other))
        texts = str(one), str(other)
        return all(map(quantity.is_valid, texts)) and quantity.parse(texts[0]) == quantity.parse(texts[1])

    def below(self, step: str) -> Layout:
        """Return the layout of a part. A part that is not in the shape is treated as free-form."""
        name = step if self.structure == "object" else ""
        layout = self._children.get(name)
        if layout is None:
            layout = self._children[name] = self._build_child(step)
        return layout

    def _build_child(self, step: str) -> Layout:
        if self.structure == "object":
            field = members(self._shape).get(step.removeprefix("f:"))
            return Layout(field.shape, field) if field is not None else FREE
        return Layout(self._shape.item) if self._shape.item is not None else FREE


def _ownership(shape: Shape, field: FieldInfo | None) -> Literal["atomic", "object", "map", "items", "set"]:
    atomic = field.atomic if field is not None else None
    if atomic is None:
        atomic = shape.cls is not None and is_atomic(shape.cls)
    if atomic or shape.form == "scalar":
        return "atomic"
    if shape.form == "list":
        return {"map": "items", "set": "set"}.get(field.list_type or "", "atomic") if field else "atomic"  # type: ignore[return-value]
    return "object" if shape.form == "object" else "map"


FREE = Layout(Shape(form="free"))


@cache
def layout_of(cls: type[ApiStruct]) -> Layout:
    """Return the layout of a built-in kind's objects."""
    return Layout(Shape(form="object", cls=cls))


class Differences(NamedTuple):
    """The fields that a new value adds or modifies (``changed``) and the fields that it drops (``removed``)."""

    changed: Fields
    removed: Fields


def fields_of_value(layout: Layout, value: Any, *, all_levels: bool = False) -> Fields:
    """Return all fields that ``value`` sets. ``{}`` stands for a field without parts.

    A container is itself included if it is a list item or map value, or if ``all_levels`` is set. The creator of an
    object owns its containers, whereas an applier owns only their contents.
    """
    fields: Fields = {}
    for step, item in (layout.parts(value) or {}).items():
        if not isinstance(item, dict | list):  # fast path for scalars, the common case
            fields[step] = {}
            continue
        below = fields_of_value(layout.below(step), item, all_levels=all_levels)
        if below and (all_levels or layout.structure != "object"):
            below[ITSELF] = {}
        fields[step] = below
    return fields


def differences(layout: Layout, old: Any, new: Any) -> Differences:
    """Return the differences between two values of one layout, neither of which is atomic."""
    changed: Fields = {}
    removed: Fields = {}
    before, after = layout.parts(old) or {}, layout.parts(new) or {}
    for step, item in after.items():
        if step not in before:
            changed[step] = _with_itself(layout.below(step), item) if isinstance(item, dict | list) else {}
        elif item != before[step]:
            below = layout.below(step)
            if below.parts(item) is None or below.parts(before[step]) is None:
                if not below.same(before[step], item):
                    changed[step] = {}
                continue
            inner = differences(below, before[step], item)
            if inner.changed:
                changed[step] = inner.changed
            if inner.removed:
                removed[step] = inner.removed
    removed |= {step: {} for step in before if step not in after}
    return Differences(changed, removed)


def _with_itself(layout: Layout, value: Any) -> Fields:
    fields = fields_of_value(layout, value, all_levels=True)
    return {**fields, ITSELF: {}} if fields else fields
