"""Convert a custom kind's schema to the shapes that built-in kinds use (api/machinery/shape.py), for merging objects.

x-kubernetes-list-type decides whether a list is atomic, a set or a map. Values that the schema does not constrain are
free-form. Source: Kubernetes, "Server-Side Apply", section on custom resources.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from orchestr8.api.custom.definition import JSONSchemaProps
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.machinery.shape import FieldInfo, Scalar, Shape, fields_of
from orchestr8.api.meta import Object

_SCALARS: dict[str, Scalar] = {"boolean": "boolean", "integer": "integer", "number": "number", "string": "string"}
_FREE = Shape(form="free")


def shape_of(kind: CustomKind) -> Shape:
    """Return the shape of a whole object of this kind."""
    return Shape(form="object", fields={**_Fields(kind.schema), **fields_of(Object)})


class _Fields(Mapping[str, FieldInfo]):
    """The fields of a schema. They are converted on demand, because objects use a small part of a large schema."""

    def __init__(self, schema: JSONSchemaProps) -> None:
        self._schema = schema

    def __getitem__(self, name: str) -> FieldInfo:
        return _field(name, self._schema.properties[name], self._schema)

    def __iter__(self) -> Iterator[str]:
        return iter(self._schema.properties)

    def __len__(self) -> int:
        return len(self._schema.properties)


def _field(name: str, schema: JSONSchemaProps, parent: JSONSchemaProps) -> FieldInfo:
    return FieldInfo(
        name=name,
        attribute=name,
        shape=_shape(schema),
        required=name in parent.required,
        description=schema.description or "",
        zero_matters=True,
        list_type=(schema.list_type or "atomic") if schema.type == "array" else None,
        map_keys=schema.list_map_keys,
        atomic=schema.map_type == "atomic",
        default=schema.default,
    )


def _shape(schema: JSONSchemaProps) -> Shape:
    if schema.int_or_string:
        return Shape(form="scalar", scalar="int-or-string")
    if schema.type == "array":
        return Shape(form="list", item=_shape(schema.items) if schema.items is not None else _FREE)
    if schema.type != "object":
        return Shape(form="scalar", scalar=_SCALARS[schema.type]) if schema.type in _SCALARS else _FREE
    if schema.properties:
        return Shape(form="object", fields=_Fields(schema))
    if isinstance(schema.additional_properties, JSONSchemaProps):
        return Shape(form="map", item=_shape(schema.additional_properties))
    return _FREE
