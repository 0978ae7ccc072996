"""Present an object as a rule sees it. Source: Kubernetes, "Validation rules", section on the type system.

A value has the type that its schema says: a whole number may be a double, and a text a timestamp, a duration or bytes.
A field that is null is absent.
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
        below = schema_of_field(schema, name)
        seen = to_cel(below, item) if below is not None else item
        if name not in schema.properties:
            fields[name] = seen
        elif item is not None:
            fields[escaped(name)] = seen
            if name in RESERVED:  # after a dot, such a word needs no escape
                fields[name] = seen
    return fields


def _list(schema: JSONSchemaProps, value: list[Any]) -> list[Any]:
    items = [to_cel(schema.items, item) for item in value] if schema.items is not None else value
    if schema.list_type not in ("set", "map"):
        return items
    unordered = UnorderedList(items)
    unordered.keys = tuple(map(escaped, schema.list_map_keys))
    return unordered


def _formatted(format_name: str, text: str) -> Any:
    """Return the value of a text with a format. One that cannot be read, from before its schema, stays a text."""
    from orchestr8.api.cel.library import conversions, times  # loaded with the first expression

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
