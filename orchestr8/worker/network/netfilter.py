"""Asks nf_tables over netlink, which takes microseconds where starting ``nft`` takes milliseconds.

Source: linux/netfilter/nf_tables.h.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator

_NETLINK_NETFILTER, _NFTABLES = 12, 10 << 8
_GET_GENERATION, _GENERATION, _GET_ELEMENTS, _ELEMENTS = (_NFTABLES | each for each in (16, 15, 13, 12))
_REQUEST, _DUMP = 1, 0x300
_GENERATION_ID = 1
_TABLE, _SET, _ELEMENT_LIST = 1, 2, 3
_ITEM = _KEY = _VALUE = 1
_TYPE_BITS = 0x3FFF
_FAMILIES = {"ip": 2, "ip6": 10}
_HEADER, _FAMILY, _ATTRIBUTE = struct.Struct("=IHHII"), struct.Struct("=BBH"), struct.Struct("=HH")
_RESPONSE_BYTES = 64 * 1024


def ruleset_generation() -> int | None:
    """Return the host's ruleset generation, or None if the kernel does not report it."""
    values = (each for body in _ask(_GET_GENERATION, 0, b"", _GENERATION) for each in _find(body, _GENERATION_ID))
    return next((int.from_bytes(each, "big") for each in values), None)


def set_keys(family: str, table: str, name: str) -> Iterator[bytes]:
    """Yield the key of each unexpired element of a set. A missing set has none."""
    names = _text(_TABLE, table) + _text(_SET, name)
    for body in _ask(_GET_ELEMENTS, _FAMILIES[family], names, _ELEMENTS):
        yield from _find(body, _ELEMENT_LIST, _ITEM, _KEY, _VALUE)


def _ask(request: int, family: int, attributes: bytes, response: int) -> list[bytes]:
    """Return the attributes of each response. An error ends them. With ``attributes``, the request is a dump."""
    body, bodies = _FAMILY.pack(family, 0, 0) + attributes, list[bytes]()
    flags = _REQUEST | (_DUMP if attributes else 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, _NETLINK_NETFILTER) as netlink:
        netlink.send(_HEADER.pack(_HEADER.size + len(body), request, flags, 1, 0) + body)
        while True:
            try:
                data = netlink.recv(_RESPONSE_BYTES)  # the kernel responds within the system calls
            except BlockingIOError:
                return bodies
            while len(data) >= _HEADER.size:
                length, kind, *_ = _HEADER.unpack_from(data)
                if kind != response:
                    return bodies
                bodies.append(data[_HEADER.size + _FAMILY.size : length])
                data = data[_aligned(length) :]


def _find(data: bytes, wanted: int, *nested: int) -> Iterator[bytes]:
    """Yield the values at a path of nested attribute types."""
    offset = 0
    while offset + _ATTRIBUTE.size <= len(data):
        length, kind = _ATTRIBUTE.unpack_from(data, offset)
        if kind & _TYPE_BITS == wanted:
            value = data[offset + _ATTRIBUTE.size : offset + length]
            yield from _find(value, *nested) if nested else (value,)
        offset += max(_ATTRIBUTE.size, _aligned(length))


def _text(kind: int, text: str) -> bytes:
    length = _ATTRIBUTE.size + len(text) + 1
    return (_ATTRIBUTE.pack(length, kind) + text.encode()).ljust(_aligned(length), b"\0")


def _aligned(length: int) -> int:
    return (length + 3) & ~3
