"""Derive the static types of a rule's variables from their schema.

Values that Kubernetes gives no type are dyn here, so we may accept more rules than Kubernetes but never fewer. Source:
Kubernetes, "Validation rules", section on the type system.
"""

from __future__ import annotations

from orchestr8.api.cel.names import escaped
from orchestr8.api.cel.static_types import ANYTHING, Declared
from orchestr8.api.cel.values import DYN, Duration, Timestamp
from orchestr8.api.custom.definition import JSONSchemaProps

_SCALARS = {"boolean": "bool", "integer": "int", "number": "double", "string": "string"}
_FORMATS = {"byte": "bytes", "date": Timestamp.TYPE, "date-time": Timestamp.TYPE, "duration": Duration.TYPE}
_STRING = Declared("string")
_RESOURCE_FIELDS = {
    "apiVersion": _STRING,
    "kind": _STRING,
    "metadata": Declared("map", {"name": _STRING, "generateName": _STRING}),
}


def schema_type(schema: JSONSchemaProps, *, is_root: bool = False) -> Declared:
    """Return the type of the values that a schema describes."""
    if schema.int_or_string:
        return ANYTHING
    if schema.type == "array" and schema.items is not None:
        return Declared("list", items=schema_type(schema.items))
    if schema.type == "object":
        return _object_type(schema, is_root or bool(schema.embedded_resource))
    if schema.type == "string" and schema.format in _FORMATS:
        return Declared(_FORMATS[schema.format])
    return Declared(_SCALARS.get(schema.type or "", DYN))


def _object_type(schema: JSONSchemaProps, is_resource: bool) -> Declared:
    values = schema.additional_properties
    if values is not None and values is not False:
        return Declared("map", items=None if values is True or is_resource else schema_type(values))
    fields = {}
    for name, each in schema.properties.items():
        fields[name] = fields[escaped(name)] = schema_type(each)
    if is_resource:
        # An embedded resource's schema may declare additional metadata fields.
        own = fields.get("metadata", ANYTHING).fields
        fields |= _RESOURCE_FIELDS | (
            {"metadata": Declared("map")} if own and set(own) - {"name", "generateName"} else {}
        )
    return Declared("map", fields)
