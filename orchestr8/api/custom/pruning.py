"""Prune a custom object's unknown fields and non-nullable nulls, and apply its defaults, before validation.

Values are plain JSON and are never modified in place. Source: Kubernetes, "Extend the Kubernetes API with
CustomResourceDefinitions", sections on field pruning, defaulting and nullable.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.custom.definition import JSONSchemaProps
from orchestr8.api.meta import ObjectMeta

HEAD = ("apiVersion", "kind", "metadata")  # implicit fields of every object, including embedded resources
_METADATA = frozenset(ObjectMeta.__struct_encode_fields__)
_ANYTHING = JSONSchemaProps(preserve_unknown_fields=True)


def schema_of_field(schema: JSONSchemaProps, name: str) -> JSONSchemaProps | None:
    """Return the schema of the field ``name``, or None if the schema does not allow it."""
    property_schema = schema.properties.get(name)
    if property_schema is not None:
        return property_schema
    if isinstance(schema.additional_properties, JSONSchemaProps):
        return schema.additional_properties
    return _ANYTHING if schema.additional_properties is True else None


def prune(schema: JSONSchemaProps, value: Any, unknown: list[str], path: str = "", *, root: bool = False) -> Any:
    """Return ``value`` without the fields that are not in ``schema``, and append their paths to ``unknown``.

    If ``root`` is set, the value is a whole object and keeps its apiVersion, kind and metadata.
    """
    if isinstance(value, list):
        items = schema.items or (_ANYTHING if schema.preserve_unknown_fields else None)
        if items is None:
            return value
        return [prune(items, item, unknown, f"{path}[{index}]") for index, item in enumerate(value)]
    if not isinstance(value, dict):
        return value
    root = root or bool(schema.embedded_resource)
    pruned: dict[str, Any] = {}
    for name, item in value.items():
        field_path = f"{path}.{name}" if path else name
        property_schema = schema_of_field(schema, name)
        if schema.embedded_resource and name == "metadata" and isinstance(item, dict):
            pruned[name] = {field: value for field, value in item.items() if field in _METADATA}
            unknown += [f"{field_path}.{field}" for field in item if field not in _METADATA]
        elif root and name in HEAD:
            pruned[name] = item
        elif property_schema is not None:
            pruned[name] = prune(property_schema, item, unknown, field_path)
        elif schema.preserve_unknown_fields:
            pruned[name] = item
        else:
            unknown.append(field_path)
    return pruned


def fill_defaults(schema: JSONSchemaProps, value: Any) -> Any:
    """Return ``value`` with defaults applied to missing fields and to nulls in non-nullable fields."""
    if isinstance(value, list) and schema.items is not None:
        items = schema.items
        return [fill_defaults(items, items.default if _is_disallowed_null(items, item) else item) for item in value]
    if not isinstance(value, dict):
        return value
    filled: dict[str, Any] = {}
    for name, item in value.items():
        property_schema = schema_of_field(schema, name)
        if property_schema is None:
            filled[name] = item
        elif not _is_disallowed_null(property_schema, item):
            filled[name] = fill_defaults(property_schema, item)
        elif property_schema.default is not None:
            filled[name] = fill_defaults(property_schema, property_schema.default)
    for name, property_schema in schema.properties.items():
        if name not in value and property_schema.default is not None:
            filled[name] = fill_defaults(property_schema, property_schema.default)
    return filled


def _is_disallowed_null(schema: JSONSchemaProps, value: Any) -> bool:
    return value is None and not schema.nullable and schema is not _ANYTHING
