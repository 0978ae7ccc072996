"""Protobuf encoding of etcd's v3 Put, linearizable Range and Watch messages, as its own client sends them. Pure.

Source: etcd's rpc.proto and kv.proto. Only the fields that the benchmark needs are supported.
"""

from __future__ import annotations

from collections.abc import Iterator

PUT = "/etcdserverpb.KV/Put"
RANGE = "/etcdserverpb.KV/Range"
WATCH = "/etcdserverpb.Watch/Watch"
STATUS = "/etcdserverpb.Maintenance/Status"

_KVS, _CREATED, _EVENTS, _EVENT_KV, _KV_VALUE = 2, 3, 11, 2, 5
_STATUS_HEADER, _STATUS_LEADER, _HEADER_MEMBER = 1, 4, 2


def put(key: bytes, value: bytes) -> bytes:
    return _bytes(1, key) + _bytes(2, value)


def range_(key: bytes) -> bytes:
    """Encode a Range request, which is linearizable by default."""
    return _bytes(1, key)


def read_value(answer: bytes) -> bytes | None:
    """Return the value in a Range response, or None if the key does not exist."""
    for number, kv in fields(answer):
        if number == _KVS and isinstance(kv, bytes):
            return _find(kv, _KV_VALUE)
    return None


def watch(key: bytes) -> bytes:
    return _bytes(1, _bytes(1, key))


def watch_created(answer: bytes) -> bool:
    return any(number == _CREATED for number, _ in fields(answer))


def watched_values(answer: bytes) -> list[bytes]:
    events = [value for number, value in fields(answer) if number == _EVENTS and isinstance(value, bytes)]
    return [_find(_find(event, _EVENT_KV) or b"", _KV_VALUE) or b"" for event in events]


def leads(status: bytes) -> bool:
    """Return whether the member that sent this Status response is the leader."""
    status_fields = dict(fields(status))
    header = status_fields[_STATUS_HEADER]
    assert isinstance(header, bytes)
    return dict(fields(header)).get(_HEADER_MEMBER) == status_fields.get(_STATUS_LEADER, 0)


def fields(message: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yield each field's number and value. These messages contain only varint and length-delimited fields."""
    at = 0
    while at < len(message):
        tag, at = _varint(message, at)
        value, at = _varint(message, at)
        if tag & 7 == 2:
            yield tag >> 3, message[at : at + value]
            at += value
        elif tag & 7 == 0:
            yield tag >> 3, value
        else:
            raise ValueError(f"field {tag >> 3} has wire type {tag & 7}")


def _find(message: bytes, wanted: int) -> bytes | None:
    return next((value for number, value in fields(message) if number == wanted and isinstance(value, bytes)), None)


def _bytes(number: int, value: bytes) -> bytes:
    return bytes([number << 3 | 2]) + _as_varint(len(value)) + value


def _as_varint(value: int) -> bytes:
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def _varint(message: bytes, at: int) -> tuple[int, int]:
    value = shift = 0
    while True:
        byte = message[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, at
        shift += 7
