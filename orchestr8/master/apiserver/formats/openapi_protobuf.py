"""Encode the OpenAPI v2 document as protobuf, the only form that client-go requests.

Source: OpenAPI 2.0, with the field numbers from gnostic's ``OpenAPIv2.proto``.
"""

from __future__ import annotations

import json
import re
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

import msgspec

from orchestr8.api.openapi import swagger
from orchestr8.util.protobuf_wire import delimited, integer, varint

Encode = Callable[[int, Any], bytes]  # encodes a JSON value as the field with this number
Fields = Mapping[str, tuple[int, Encode]]
_EXTENSION = "x-"  # the key for all vendor extensions in a table of fields
_NOT_PLAIN_YAML = re.compile("[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")


def header() -> bytes:
    return _text(1, "2.0") + _message({"title": (1, _text), "version": (2, _text)})(2, swagger.INFO)


def encode(parts: Iterable[swagger.DocumentPart]) -> Iterator[bytes]:
    """Yield a document for each path or definition. In protobuf, concatenating messages merges them."""
    for section, name, value in parts:
        if section == "paths":
            yield delimited(8, _named(2, name, _path_item, value))
        else:
            yield delimited(9, _named(1, name, _schema, value))


def _text(number: int, value: str) -> bytes:
    return delimited(number, value.encode())


def _double(number: int, value: float) -> bytes:
    return varint(number << 3 | 1) + struct.pack("<d", value)


def _any(number: int, value: Any) -> bytes:
    """Encode a value as YAML text. JSON is YAML, except for a few characters that YAML needs escaped."""
    text = _NOT_PLAIN_YAML.sub(lambda match: json.dumps(match[0])[1:-1], msgspec.json.encode(value).decode())
    return delimited(number, _text(2, text))


def _named(number: int, name: str, encode_value: Encode, value: Any) -> bytes:
    return delimited(number, _text(1, name) + encode_value(2, value))


def _repeated(encode_item: Encode) -> Encode:
    return lambda number, items: b"".join(encode_item(number, each) for each in items)


def _wrapped(inner_number: int, encode_value: Encode) -> Encode:
    """Return an encoder for a message that only holds the value, such as one alternative of a oneof."""
    return lambda number, value: delimited(number, encode_value(inner_number, value))


def _mapping(encode_value: Encode) -> Encode:
    return lambda number, values: delimited(
        number, b"".join(_named(1, name, encode_value, each) for name, each in values.items())
    )


def _message(fields: Fields) -> Encode:
    """Return an encoder for an object. Keys without a field are omitted."""

    def encode_object(number: int, value: Mapping[str, Any]) -> bytes:
        encoded = []
        for key, item in value.items():
            if key in fields:
                field_number, encode_field = fields[key]
                encoded.append(encode_field(field_number, item))
            elif key.startswith(_EXTENSION):
                field_number, encode_field = fields[_EXTENSION]
                encoded.append(_named(field_number, key, encode_field, item))
        return delimited(number, b"".join(encoded))

    return encode_object


def _schema(number: int, value: Mapping[str, Any]) -> bytes:
    return _schema_message(number, value)


def _additional_properties(number: int, value: Mapping[str, Any] | bool) -> bytes:
    return delimited(number, integer(2, value) if isinstance(value, bool) else _schema(1, value))


def _parameter(number: int, value: Mapping[str, Any]) -> bytes:
    return delimited(number, _PARAMETERS[value["in"]](1, value))


_schema_message = _message(
    {
        "$ref": (1, _text),
        "format": (2, _text),
        "title": (3, _text),
        "description": (4, _text),
        "multipleOf": (6, _double),
        "maximum": (7, _double),
        "exclusiveMaximum": (8, integer),
        "minimum": (9, _double),
        "exclusiveMinimum": (10, integer),
        "maxLength": (11, integer),
        "minLength": (12, integer),
        "pattern": (13, _text),
        "maxItems": (14, integer),
        "minItems": (15, integer),
        "maxProperties": (17, integer),
        "minProperties": (18, integer),
        "required": (19, _repeated(_text)),
        "enum": (20, _repeated(_any)),
        "additionalProperties": (21, _additional_properties),
        "type": (22, _wrapped(1, _text)),
        "items": (23, _wrapped(1, _schema)),
        "properties": (25, _mapping(_schema)),
        "externalDocs": (29, _message({"description": (1, _text), "url": (2, _text)})),
        "example": (30, _any),
        _EXTENSION: (31, _any),
    }
)
_BODY: Fields = {"name": (2, _text), "in": (3, _text), "required": (4, integer), "schema": (5, _schema)}
_NON_BODY: Fields = {"required": (1, integer), "in": (2, _text), "description": (3, _text), "name": (4, _text)}
_PARAMETERS = {
    "body": _wrapped(1, _message(_BODY)),
    "query": _wrapped(2, _wrapped(3, _message({**_NON_BODY, "type": (6, _text)}))),
    "path": _wrapped(2, _wrapped(4, _message({**_NON_BODY, "type": (5, _text)}))),
}
_response = _wrapped(1, _message({"description": (1, _text), "schema": (2, _wrapped(1, _schema))}))
_operation = _message(
    {
        "description": (3, _text),
        "operationId": (5, _text),
        "produces": (6, _repeated(_text)),
        "consumes": (7, _repeated(_text)),
        "parameters": (8, _repeated(_parameter)),
        "responses": (9, _mapping(_response)),
        _EXTENSION: (13, _any),
    }
)
_path_item = _message(
    {
        "get": (2, _operation),
        "put": (3, _operation),
        "post": (4, _operation),
        "delete": (5, _operation),
        "patch": (8, _operation),
        "parameters": (9, _repeated(_parameter)),
    }
)
