"""Derive the static types of a rule's variables from their schema.

Values that Kubernetes gives no type are dyn here, so we may accept more rules than Kubernetes but never fewer. A value
without a declared limit can be as large as a request allows. Source: Kubernetes, "Validation rules", sections on the
type system and on resource use.
"""

from __future__ import annotations

from orchestr8.api.cel.names import escaped
from orchestr8.api.cel.static_types import ANYTHING, Declared
from orchestr8.api.cel.values import DYN, Duration, Optional, Timestamp
from orchestr8.api.custom.definition import JSONSchemaProps, ValidationRule

REQUEST_BYTES = 3 * 2**20  # the size that Kubernetes' cost estimates assume
_CONTENT_BYTES = REQUEST_BYTES - 2  # between the quotes or brackets
_SCALARS = {"boolean": Declared("bool", min_bytes=4), "integer": Declared("int"), "number": Declared("double")}
_FORMATS = {
    "date": Declared(Timestamp.TYPE, max_size=12, min_bytes=12),
    "date-time": Declared(Timestamp.TYPE, max_size=32, min_bytes=21),
    "duration": Declared(Duration.TYPE, max_size=32, min_bytes=3),
}
_STRING = Declared("string", min_bytes=2)
_RESOURCE_FIELDS = {
    "apiVersion": _STRING,
    "kind": _STRING,
    "metadata": Declared("map", {"name": _STRING, "generateName": _STRING}, min_bytes=2),
}


def rule_variables(self_type: Declared, rule: ValidationRule) -> dict[str, Declared]:
    """Return the variables of a rule for values of ``self_type``."""
    optional = Declared(Optional.TYPE, max_size=self_type.max_size)
    return {"self": self_type, "oldSelf": optional if rule.optional_old_self else self_type}


def schema_type(schema: JSONSchemaProps, *, is_root: bool = False) -> Declared:
    """Return the type of the values that a schema describes."""
    if schema.int_or_string:
        return Declared(DYN, max_size=_max_text_bytes(schema))
    if schema.type == "array" and schema.items is not None:
        items = schema_type(schema.items)
        size = _limit(schema.max_items, _CONTENT_BYTES // (items.min_bytes + len(",")))
        return Declared("list", items=items, max_size=size, min_bytes=2)
    if schema.type == "object":
        return _object_type(schema, is_root or bool(schema.embedded_resource))
    if schema.type != "string":
        return _SCALARS.get(schema.type or "", ANYTHING)
    if schema.format == "byte":
        return Declared("bytes", max_size=_limit(schema.max_length, _CONTENT_BYTES), min_bytes=2)
    return _FORMATS.get(schema.format or "") or _STRING._replace(max_size=_max_text_bytes(schema))


def _limit(declared: int | None, default: int) -> int:
    return default if declared is None else max(declared, 0)


def _max_text_bytes(schema: JSONSchemaProps) -> int:
    if schema.max_length is not None:
        return 4 * max(schema.max_length, 0)  # a character has up to four bytes
    if schema.enum:
        return max(len(each.encode()) if isinstance(each, str) else 0 for each in schema.enum)
    return _CONTENT_BYTES


def _object_type(schema: JSONSchemaProps, is_resource: bool) -> Declared:
    values = schema.additional_properties
    if isinstance(values, JSONSchemaProps) and not is_resource:
        items = schema_type(values)
        size = _limit(schema.max_properties, _CONTENT_BYTES // (items.min_bytes + len('"ab":,')))
        return Declared("map", items=items, max_size=size, min_bytes=2)
    fields = {}
    for name, each in schema.properties.items():
        fields[name] = fields[escaped(name)] = schema_type(each)
    if is_resource:
        # An embedded resource's schema may declare additional metadata fields.
        own = fields.get("metadata", ANYTHING).fields
        fields |= _RESOURCE_FIELDS | (
            {"metadata": Declared("map", min_bytes=2)} if own and set(own) - {"name", "generateName"} else {}
        )
    defaulted = {name for name, each in schema.properties.items() if each.default is not None}
    required = (fields.keys() & schema.required) - defaulted
    min_bytes = 2 + sum(len(f'"{name}":,'.encode()) + fields[name].min_bytes for name in required)
    return Declared("map", fields if values is None or values is False else None, min_bytes=min_bytes)
