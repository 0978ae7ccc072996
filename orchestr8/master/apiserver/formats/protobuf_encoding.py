"""Encode meta/v1 messages as protobuf from their JSON values; the inverse of protobuf.py.

This is only used for clients that request metadata and do not accept JSON.

Source: Kubernetes' runtime/serializer/protobuf, generated.proto of meta/v1.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from orchestr8.master.apiserver.formats import protobuf_schema
from orchestr8.master.apiserver.formats.protobuf import MAGIC
from orchestr8.master.apiserver.formats.protobuf_schema import ProtobufField
from orchestr8.util.protobuf_wire import delimited, integer


def envelope(api_version: str, kind: str, fields: bytes) -> bytes:
    """Return a complete body: the API version and kind, followed by the object's encoded fields."""
    return MAGIC + delimited(1, message("TypeMeta", {"apiVersion": api_version, "kind": kind})) + delimited(2, fields)


def list_fields(meta: Mapping[str, Any], items: Iterable[bytes]) -> bytes:
    return delimited(1, message("ListMeta", meta)) + b"".join(delimited(2, item) for item in items)


def watch_event(type_: str, body: bytes) -> bytes:
    """Return a length-prefixed watch event, which has no envelope of its own."""
    event = delimited(1, type_.encode()) + delimited(2, delimited(1, body))
    return len(event).to_bytes(4, "big") + event


def message(name: str, value: Mapping[str, Any]) -> bytes:
    """Encode ``value`` as the message ``name``."""
    parts = []
    for number, field in protobuf_schema.message_fields(protobuf_schema.META, name).items():
        content: Any = value if field.instead else value.get(field.name)
        if content is None:
            continue
        if field.map:
            entries = (delimited(1, key.encode()) + _field(2, field, each) for key, each in content.items())
            parts += [delimited(number, entry) for entry in entries]
        else:
            parts += [_field(number, field, each) for each in (content if field.repeated else (content,))]
    return b"".join(parts)


def _field(number: int, field: ProtobufField, value: Any) -> bytes:
    match field.type:
        case "integer" | "flag":
            return integer(number, value)
        case "text":
            return delimited(number, value.encode())
        case "json":
            return delimited(number, msgspec.json.encode(value))
        case "Time":
            return delimited(number, integer(1, int(msgspec.convert(value, dt.datetime).timestamp())))
    return delimited(number, message(field.type, value))
