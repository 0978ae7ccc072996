"""A protobuf encoder that matches that of Kubernetes and uses the API server's schema tables.

Like the Kubernetes encoder, it always writes the zero values of non-optional fields: "", 0 and false.
"""

from __future__ import annotations

import base64
import datetime as dt
import json
import struct
from typing import Any

from orchestr8.master.apiserver.formats import protobuf_schema

_ZERO = {"text": "", "integer": 0, "flag": False, "number": 0.0}


def packed(value: dict[str, Any]) -> bytes:
    """Return the body for the JSON ``value``; its ``apiVersion`` and ``kind`` select the messages."""
    version, kind = value["apiVersion"], value["kind"]
    return enveloped(version, kind, message(protobuf_schema.api_version_of(version, kind), kind, value))


def enveloped(api_version: str, kind: str, raw: bytes) -> bytes:
    return b"k8s\0" + field(1, field(1, api_version.encode()) + field(2, kind.encode())) + field(2, raw)


def field(number: int, value: bytes | int) -> bytes:
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


def varint(value: int) -> bytes:
    value &= (1 << 64) - 1
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    return bytes([*out, value])


def message(home: str, name: str, value: Any) -> bytes:
    out = b""
    for number, known in sorted(protobuf_schema.message_fields(home, name).items()):
        if known.instead and known.type == "flag":
            out += field(number, int(value is not False))
        elif known.instead:
            if known.type == "json" or isinstance(value, list if known.repeated else dict):
                out += b"".join(_one(number, known, each) for each in (value if known.repeated else [value]))
        elif known.inline:
            out += field(number, message(known.api_version, known.type, value))
        elif known.map:
            for key, each in (value.get(known.name) or {}).items():
                out += field(number, field(1, key.encode()) + _one(2, known, each))
        elif known.repeated:
            out += b"".join(_one(number, known, each) for each in value.get(known.name) or ())
        elif value.get(known.name) is not None:
            out += _one(number, known, value[known.name])
        elif known.type in _ZERO and not known.optional:
            out += _one(number, known, _ZERO[known.type])
    return out


def _one(number: int, known: protobuf_schema.ProtobufField, value: Any) -> bytes:
    if known.api_version:
        return field(number, message(known.api_version, known.type, value))
    match known.type:
        case "text":
            return field(number, value.encode())
        case "integer" | "flag":
            return field(number, int(value))
        case "number":
            return varint(number << 3 | 1) + struct.pack("<d", value)
        case "bytes":
            return field(number, base64.b64decode(value))
        case "json":
            return field(number, json.dumps(value).encode())
        case "Quantity":
            return field(number, field(1, value.encode()))
        case "IntOrString" if isinstance(value, str):
            return field(number, field(1, 1) + field(2, 0) + field(3, value.encode()))
        case "IntOrString":
            return field(number, field(1, 0) + field(2, value) + field(3, b""))
    moment = dt.datetime.fromisoformat(value)
    whole = moment.replace(microsecond=0)
    return field(number, field(1, int(whole.timestamp())) + field(2, moment.microsecond * 1000))
