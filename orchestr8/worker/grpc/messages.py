"""Encode and decode proto3 messages that are declared as classes. Pure.

    class Topology(Message):
        segments: Annotated[dict[str, str], 1] = {}

The annotation is the field's number. A field is a str, int, bool or ``Message | None``, a list of strings or messages,
or a dict with string keys. Unknown fields are skipped, so a class declares only the fields that we use.
"""

from __future__ import annotations

import types
import typing
from collections.abc import Mapping
from functools import cache
from typing import Any, NamedTuple, TypeVar

import msgspec

from orchestr8.util.protobuf_wire import WireValue, as_bytes, as_integer, as_text, delimited, integer, read_fields


class Message(msgspec.Struct):
    """Base class of all messages. It also serves as the empty message."""


M = TypeVar("M", bound=Message)


class _Field(NamedTuple):
    name: str
    container: object  # list, dict, or something else for a single value
    item_type: Any


def encode(message: Message) -> bytes:
    parts = []
    for number, field in _fields_of(type(message)).items():
        value = getattr(message, field.name)
        if field.container is dict:
            parts += [delimited(number, _encode_value(1, key) + _encode_value(2, each)) for key, each in value.items()]
        elif field.container is list:
            parts += [_encode_value(number, each) for each in value]
        elif value:
            parts.append(_encode_value(number, value))
    return b"".join(parts)


def decode(cls: type[M], data: bytes) -> M:
    """Decode a message. Raises MalformedMessage."""
    fields, values = _fields_of(cls), dict[str, Any]()
    for number, raw in read_fields(data):
        if (field := fields.get(number)) is None:
            continue
        if field.container is dict:
            entry = dict(read_fields(as_bytes(raw)))
            value = _decode_value(field.item_type, entry[2]) if 2 in entry else field.item_type()
            values.setdefault(field.name, {})[as_text(entry.get(1, b""))] = value
        elif field.container is list:
            values.setdefault(field.name, []).append(_decode_value(field.item_type, raw))
        else:
            values[field.name] = _decode_value(field.item_type, raw)
    return cls(**values)


def _encode_value(number: int, value: Message | str | int) -> bytes:
    if isinstance(value, int):
        return integer(number, value)
    return delimited(number, value.encode() if isinstance(value, str) else encode(value))


def _decode_value(item_type: Any, raw: WireValue) -> Any:
    if item_type is str:
        return as_text(raw)
    return item_type(as_integer(raw)) if item_type in (int, bool) else decode(item_type, as_bytes(raw))


@cache
def _fields_of(cls: type) -> Mapping[int, _Field]:
    fields = {}
    for name, hint in typing.get_type_hints(cls, include_extras=True).items():
        declared, number = typing.get_args(hint)
        item_types = [each for each in typing.get_args(declared) if each is not types.NoneType] or [declared]
        fields[number] = _Field(name, typing.get_origin(declared), item_types[-1])
    return fields
