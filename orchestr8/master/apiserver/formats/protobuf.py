"""Decode protobuf bodies, as sent by ``kubectl create``, Helm and typed Go clients, into their JSON values.

A body consists of ``k8s``, a zero byte, and an envelope with the kind and the encoded object. Zero values that an
encoder only sends because it cannot express "unset" are dropped, as they would be in JSON. A field from a newer client
that is missing from protobuf_schema/ gets a placeholder name, so it is reported like any other unknown field instead of
being silently lost.

Source: Kubernetes' runtime/serializer/protobuf, generated.proto of its API packages.
"""

from __future__ import annotations

import base64
import datetime as dt
import math
from collections.abc import Mapping
from typing import Any

from orchestr8.api.encoding import codec
from orchestr8.errors import BadRequest
from orchestr8.limits import JSON_DEPTH
from orchestr8.master.apiserver.formats import protobuf_schema
from orchestr8.master.apiserver.formats.json_size import check_json_size
from orchestr8.master.apiserver.formats.protobuf_schema import ProtobufField
from orchestr8.master.apiserver.messages import HttpError, too_large
from orchestr8.util.protobuf_wire import (
    MalformedMessage,
    WireValue,
    as_bytes,
    as_integer,
    as_text,
    read_fields,
    read_varint,
)

CONTENT_TYPE = "application/vnd.kubernetes.protobuf"

MAGIC = b"k8s\x00"
_EPOCH = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
# A field can be two bytes long, so the size of a body does not bound the work. This many take 0.3 s to decode.
MAX_FIELDS = 100_000
_MIN_FIELD_BYTES = 2
_FLAT_TYPES = frozenset({"text", "integer", "number", "flag", "bytes", "json"})
_Table = Mapping[int, ProtobufField]
_TEXT = ProtobufField("", "text", "", repeated=False, map=False, inline=False, instead=False, optional=False)
_ENVELOPE: _Table = {
    1: _TEXT._replace(type="TypeMeta", api_version=protobuf_schema.META),
    **dict.fromkeys((2, 3, 4), _TEXT),
}


def decode(body: bytes) -> dict[str, Any]:
    """Decode a body into the value that the equivalent JSON would have.

    Raises BadRequest with the invalid field, HttpError 413 for too many fields, or HttpError 415 for a kind that has no
    protobuf encoding.
    """
    if not body.startswith(MAGIC):
        raise BadRequest("a protobuf body must start with k8s and a zero byte")
    envelope, is_large = body[len(MAGIC) :], len(body) > MAX_FIELDS * _MIN_FIELD_BYTES
    try:
        fields_left = _count_fields(envelope, _ENVELOPE, MAX_FIELDS) if is_large else MAX_FIELDS
        parts = dict(read_fields(envelope))
        type_meta = _message(protobuf_schema.META, "TypeMeta", as_bytes(parts.get(1, b"")), 1)
        kind, api_version = type_meta.get("kind", ""), type_meta.get("apiVersion", "")
        schema_version = protobuf_schema.api_version_of(api_version, kind)
        if schema_version and is_large:
            _count_fields(
                as_bytes(parts.get(2, b"")), protobuf_schema.message_fields(schema_version, kind), fields_left
            )
        value = _message(schema_version, kind, as_bytes(parts.get(2, b"")), 1) if schema_version else None
    except MalformedMessage as error:
        location = f" at {'.'.join(reversed(error.path))}" if error.path else ""
        raise BadRequest(f"invalid protobuf body{location}: {error}") from error
    if not isinstance(value, dict):  # an unknown message, or one that only occurs inside objects
        raise HttpError(
            415,
            "UnsupportedMediaType",
            f"{kind[:100] or 'an object without a kind'} of {api_version[:100] or 'no version'} "
            "cannot be sent as protobuf: send JSON",
        )
    codec.check_depth(value)
    return {**type_meta, **value}


def _message(schema_version: str, name: str, data: bytes, depth: int) -> Any:
    if depth > JSON_DEPTH:
        raise MalformedMessage(f"nested deeper than {JSON_DEPTH} levels")
    table = protobuf_schema.message_fields(schema_version, name)
    value: dict[str, Any] = {}
    replacement: Any = None
    for number, raw in read_fields(data):
        field = table.get(number)
        if field is None:
            if not _is_unset(raw):
                value[f"protobuf-field-{number}"] = True
            continue
        try:
            if field.map:
                key, decoded = _map_entry(field, raw, depth)
                value.setdefault(field.name, {})[key] = decoded
                continue
            decoded = _value(field, raw, depth)
        except MalformedMessage as error:
            if not (field.inline or field.instead):
                index = f"[{len(value.get(field.name, ()))}]" if field.repeated else ""
                error.path.append(field.name + index)
            raise
        if field.instead and field.repeated:
            replacement = replacement if isinstance(replacement, list) else []
            replacement.append(decoded)
        elif field.instead:
            replacement = decoded
        elif field.inline:
            value.update(decoded)
        elif field.repeated:
            value.setdefault(field.name, []).append(decoded)
        elif decoded or field.optional or field.api_version:
            value[field.name] = decoded
    if not value and any(field.instead for field in table.values()):
        return replacement
    return value


def _map_entry(field: ProtobufField, raw: WireValue, depth: int) -> tuple[str, Any]:
    parts = dict(read_fields(as_bytes(raw)))
    return as_text(parts.get(1, b"")), _value(field, parts.get(2, b""), depth)


def _value(field: ProtobufField, raw: WireValue, depth: int) -> Any:
    if field.api_version:
        return _message(field.api_version, field.type, as_bytes(raw), depth + 1)
    match field.type:
        case "text":
            return as_text(raw)
        case "integer":
            return as_integer(raw)
        case "flag":
            return bool(as_integer(raw))
        case "number":
            if not isinstance(raw, float) or not math.isfinite(raw):
                raise MalformedMessage("expected a finite number")
            return raw
        case "bytes":
            return base64.b64encode(as_bytes(raw)).decode()
        case "json":
            check_json_size(as_bytes(raw))
            try:
                return codec.load_json(as_bytes(raw))[0]
            except BadRequest as error:
                raise MalformedMessage(error.message) from error
    parts = dict(read_fields(as_bytes(raw)))
    match field.type:
        case "Quantity":
            return as_text(parts.get(1, b"")) or "0"
        case "IntOrString":
            return as_text(parts.get(3, b"")) if parts.get(1) else as_integer(parts.get(2, 0))
        case "MicroTime":
            return _time(parts, "microseconds")
    return _time(parts, "seconds")


def _time(parts: dict[int, WireValue], precision: str) -> str | None:
    """Format a timestamp. An empty message means that it is unset."""
    if not parts:
        return None
    try:
        seconds, nanoseconds = as_integer(parts.get(1, 0)), as_integer(parts.get(2, 0))
        moment = _EPOCH + dt.timedelta(seconds=seconds, microseconds=nanoseconds // 1000)
    except OverflowError as error:
        raise MalformedMessage("the time is out of range") from error
    return moment.isoformat(timespec=precision).replace("+00:00", "Z")


def _is_unset(raw: WireValue, levels: int = 8) -> bool:
    """Return whether this is what an encoder sends for an unset field: zero, or a message of only zeros."""
    if not isinstance(raw, bytes):
        return not raw
    try:
        return levels > 0 and all(_is_unset(inner, levels - 1) for _, inner in read_fields(raw))
    except MalformedMessage:
        return False


# -- wire format ---------------------------------------------------------------------------------------------


def _count_fields(data: bytes, table: _Table, fields_left: int) -> int:
    """Subtract a message's fields, including nested ones, from ``fields_left``. Raises HttpError 413 below zero.

    This is several times faster than decoding. It skips the rest of a malformed message, where decoding stops too.
    """
    pending = [(0, len(data), table, dict[int, Any]())]
    # A message's table and the memo of its fields' tables, by the field that contains the message.
    nested: dict[ProtobufField | None, tuple[_Table, dict[int, Any]]] = {}
    while pending:
        position, end, table, memo = pending.pop()
        try:
            while position < end:
                fields_left -= 1
                if fields_left < 0:
                    raise too_large(f"the body exceeds the limit of {MAX_FIELDS} protobuf fields: send JSON")
                tag = data[position]
                position += 1
                if tag > 0x7F:
                    tag, position = read_varint(data, position - 1)
                wire_type = tag & 7
                if wire_type == 1 or wire_type == 5:
                    position += 8 if wire_type == 1 else 4
                    continue
                value = data[position]
                position += 1
                if value > 0x7F:
                    value, position = read_varint(data, position - 1)
                if wire_type == 0:
                    continue
                if wire_type != 2 or position + value > end:
                    break
                if value:
                    if tag not in memo:
                        field = table.get(tag >> 3)
                        inner = _nested_table(field)
                        memo[tag] = None if inner is None else nested.setdefault(field, (inner, {}))
                    if (entry := memo[tag]) is not None:
                        pending.append((position, position + value, entry[0], entry[1]))
                    position += value
        except (IndexError, MalformedMessage):
            continue
    return fields_left


def _nested_table(field: ProtobufField | None) -> _Table | None:
    """Return the fields of the message in a field, or None if the decoder does not look inside it."""
    if field is None:
        return {}  # _is_unset reads it as a message
    if field.map:
        return {1: _TEXT, 2: field._replace(map=False)}
    if field.api_version:
        return protobuf_schema.message_fields(field.api_version, field.type)
    return None if field.type in _FLAT_TYPES else dict.fromkeys((1, 2, 3), _TEXT)
