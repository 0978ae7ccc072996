"""Derive the type of a rule's variables from their schema.

What Kubernetes gives no type is dyn here, so that more is taken and never less.
Source: Kubernetes, "Validation rules", section on the type system.
"""

from __future__ import annotations

from orchestr8.api.cel.declared import ANYTHING, Declared
from orchestr8.api.cel.names import escaped
from orchestr8.api.cel.values import DYN, Duration, Timestamp
from orchestr8.api.custom.definition import JSONSchemaProps

_SCALARS = {"boolean": "bool", "integer": "int", "number": "double", "string": "string"}
_FORMATS = {"byte": "bytes", "date": Timestamp.TYPE, "date-time": Timestamp.TYPE, "duration": Duration.TYPE}
_TEXT = Declared("string")
_HEAD = {
    "apiVersion": _TEXT,
    "kind": _TEXT,
    "metadata": Declared("map", {"name": _TEXT, "generateName": _TEXT}),
}


def of_schema(schema: JSONSchemaProps, *, is_root: bool = False) -> Declared:
    """Return the type of the values of a schema."""
    if schema.int_or_string:
        return ANYTHING
    if schema.type == "array" and schema.items is not None:
        return Declared("list", items=of_schema(schema.items))
    if schema.type == "object":
        return _of_object(schema, is_root or bool(schema.embedded_resource))
    if schema.type == "string" and schema.format in _FORMATS:
        return Declared(_FORMATS[schema.format])
    return Declared(_SCALARS.get(schema.type or "", DYN))


def _of_object(schema: JSONSchemaProps, is_resource: bool) -> Declared:
    values = schema.additional_properties
    if values is not None and values is not False:
        return Declared("map", items=None if values is True or is_resource else of_schema(values))
    fields = {}
    for name, each in schema.properties.items():
        fields[name] = fields[escaped(name)] = of_schema(each)
    if is_resource:
        # An embedded resource may describe more of its metadata.
        own = fields.get("metadata", ANYTHING).fields
        fields |= _HEAD | ({"metadata": Declared("map")} if own and set(own) - {"name", "generateName"} else {})
    return Declared("map", fields)
