"""Convert an object to the values that a rule sees. Source: Kubernetes, "Validation rules", section on the type system.

Each value gets the type that its schema declares: an integer may become a double, and a string may become a timestamp,
a duration or bytes. Null fields are treated as absent.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from orchestr8.api.cel.names import RESERVED, escaped
from orchestr8.api.cel.values import UnorderedList
from orchestr8.api.custom.definition import JSONSchemaProps
from orchestr8.api.custom.pruning import schema_of_field


def to_cel(schema: JSONSchemaProps, value: Any) -> Any:
    """Return ``value`` as an expression sees it."""
    if isinstance(value, dict):
        return _object(schema, value)
    if isinstance(value, list):
        return _list(schema, value)
    if isinstance(value, str):
        return _formatted(schema.format, value) if schema.format else value
    if schema.type == "number" and isinstance(value, int) and not isinstance(value, bool):
        return float(value)
    return int(value) if schema.type == "integer" and isinstance(value, float) else value


def _object(schema: JSONSchemaProps, value: dict[str, Any]) -> dict[str, Any]:
    fields = {}
    for name, item in value.items():
        field_schema = schema_of_field(schema, name)
        converted = to_cel(field_schema, item) if field_schema is not None else item
        if name not in schema.properties:
            fields[name] = converted
        elif item is not None:
            fields[escaped(name)] = converted
            if name in RESERVED:  # reserved words need no escaping after a dot
                fields[name] = converted
    return fields


def _list(schema: JSONSchemaProps, value: list[Any]) -> list[Any]:
    items = [to_cel(schema.items, item) for item in value] if schema.items is not None else value
    if schema.list_type not in ("set", "map"):
        return items
    unordered = UnorderedList(items)
    unordered.keys = tuple(map(escaped, schema.list_map_keys))
    return unordered


def _formatted(format_name: str, text: str) -> Any:
    """Convert a string with a format. An invalid string, stored before the schema required it, stays a string."""
    from orchestr8.api.cel.library import conversions, times  # imported on first use

    with suppress(ValueError):
        match format_name:
            case "date-time":
                return times.parse_timestamp(text.upper())
            case "date":
                return times.parse_timestamp(f"{text}T00:00:00Z")
            case "duration":
                return times.parse_duration(text)
            case "byte":
                return conversions.from_base64(text)
    return text
