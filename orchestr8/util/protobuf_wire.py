"""Read and write the protobuf wire format. Source: Protocol Buffers, "Encoding"."""

from __future__ import annotations

import struct
from collections.abc import Iterator

# The value of a field on the wire: a varint, a fixed-width number, or bytes.
WireValue = int | float | bytes


class MalformedMessage(Exception):
    """An invalid message. ``path`` holds the names of the enclosing fields, innermost first."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.path: list[str] = []


def as_bytes(raw: WireValue) -> bytes:
    if not isinstance(raw, bytes):
        raise MalformedMessage("expected bytes, got a number")
    return raw


def as_text(raw: WireValue) -> str:
    try:
        return as_bytes(raw).decode()
    except UnicodeDecodeError as error:
        raise MalformedMessage("the text is not valid UTF-8") from error


def as_integer(raw: WireValue) -> int:
    if not isinstance(raw, int):
        raise MalformedMessage("expected an integer")
    return raw - (1 << 64) if raw >= 1 << 63 else raw


def read_fields(data: bytes) -> Iterator[tuple[int, WireValue]]:
    position = 0
    while position < len(data):
        tag, position = read_varint(data, position)
        match tag & 7:
            case 0:
                value, position = read_varint(data, position)
                yield tag >> 3, value
                continue
            case 1:
                length = 8
            case 2:
                length, position = read_varint(data, position)
            case 5:
                length = 4
            case _:
                raise MalformedMessage("unknown wire type")
        if length > len(data) - position:
            raise MalformedMessage("the data ends in the middle of a field")
        payload = data[position : position + length]
        position += length
        yield tag >> 3, payload if tag & 7 == 2 else struct.unpack("<d" if length == 8 else "<f", payload)[0]


def read_varint(data: bytes, position: int) -> tuple[int, int]:
    value = 0
    for shift in range(0, 70, 7):
        if position >= len(data):
            raise MalformedMessage("the data ends in the middle of a number")
        byte = data[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & (1 << 64) - 1, position
    raise MalformedMessage("a number is too long")


def integer(number: int, value: int) -> bytes:
    return varint(number << 3) + varint(value & (1 << 64) - 1)


def delimited(number: int, payload: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(payload)) + payload


def varint(value: int) -> bytes:
    encoded = bytearray()
    while value >= 0x80:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)
