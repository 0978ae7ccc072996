"""A reader of the struct types in a Go binary, which define its JSON and protobuf encodings.

A Go binary contains a description of every type that is available to reflection, including struct tags. In kubectl,
these give the protobuf number and JSON name of each field of each Kubernetes object. This module reads only structs by
name and the types of their fields. Source: internal/abi/type.go of Go 1.26 and 1.27.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

_TYPE_BYTES = 48
_KINDS = {1: "flag", 5: "integer", 6: "integer", 14: "number", 24: "text"}
_MAP, _POINTER, _SLICE, _STRUCT, _BYTE = 21, 22, 23, 25, 8
_SPECIAL = {
    "resource.Quantity": "Quantity",
    "intstr.IntOrString": "IntOrString",
    "v1.Time": "Time",
    "v1.MicroTime": "MicroTime",
}


class GoField(NamedTuple):
    """A field of a Go struct.

    ``name`` is its JSON name, or "" if the struct's fields are inlined. ``form`` is its type in the notation of
    protobuf_schema/. ``struct`` is the address of the struct that the type refers to, or 0.
    """

    number: int
    name: str
    form: str
    struct: int


class GoProgram:
    """A 64-bit little-endian ELF binary built by Go."""

    def __init__(self, path: Path) -> None:
        self._data = path.read_bytes()
        (headers,) = struct.unpack_from("<Q", self._data, 40)
        count, names_at = struct.unpack_from("<HH", self._data, 60)
        rows = [struct.unpack_from("<IIQQQQ", self._data, headers + 64 * index) for index in range(count)]
        self._sections = {self._until_zero(rows[names_at][4] + row[0]): row[3:6] for row in rows}
        # Name offsets are relative to this section.
        self._types, self._types_at, self._types_bytes = self._sections.get(".go.type") or self._sections[".rodata"]

    def find(self, package: str, name: str) -> int:
        """Return the address of the type of a struct. Raises KeyError."""
        short = f"*{package.rpartition('/')[2]}.{name}".encode()
        end = self._types_at + self._types_bytes
        for name_at in self._all(bytes([len(short)]) + short, self._types_at, end):
            offset = struct.pack("<i", name_at - 1 - self._types_at)
            for position in self._all(offset, self._types_at, end):
                address = self._types + position - self._types_at - 40
                if address % 8 == 0 and self._kind(address) == _STRUCT and self._package(address) == package:
                    return address
        raise KeyError(f"{package}.{name}")

    def fields(self, address: int) -> list[GoField]:
        """Return the fields of the struct at ``address`` that have a protobuf tag."""
        first, count = self._read("<QQ", address + _TYPE_BYTES + 8)
        go_fields = []
        for index in range(count):
            name_at, type_at, _ = self._read("<QQQ", first + 24 * index)
            _, tags = self._name(name_at)
            number, written = re.search(r'protobuf:"\w+,(\d+)', tags), re.search(r'json:"([^",]*)', tags)
            if number is not None:
                go_fields.append(GoField(int(number[1]), written[1] if written else "", *self._form(type_at)))
        return go_fields

    def _form(self, address: int) -> tuple[str, int]:
        kind = self._kind(address)
        if kind in _KINDS:
            return _KINDS[kind], 0
        if kind == _STRUCT:
            name = self._type_name(address)
            return _SPECIAL.get(name, name.rpartition(".")[2]), address if name not in _SPECIAL else 0
        (item,) = self._read("<Q", address + _TYPE_BYTES + (8 if kind == _MAP else 0))
        if kind == _SLICE and self._kind(item) == _BYTE:
            return "bytes", 0
        form, inner = self._form(item)
        match kind:
            case 22:  # a pointer, which marks the field as optional only for scalar values
                return form if inner or "Time" in form else f"{form}?", inner
            case 21:
                return ("{ExtraValue}" if form[0] == "*" else f"{{{form}}}"), inner
            case 23:
                return f"*{form}", inner
        raise ValueError(f"kind {kind}")

    def _kind(self, address: int) -> int:
        return int(self._read("<B", address + 23)[0]) & 31

    def _type_name(self, address: int) -> str:
        return self._name(self._types + self._read("<i", address + 40)[0])[0].lstrip("*")

    def _package(self, address: int) -> str:
        """Return the package of a named struct, which follows its 80 bytes."""
        return self._name(self._types + self._read("<i", address + 80)[0])[0]

    def _name(self, address: int) -> tuple[str, str]:
        """Return a name and its tags. The encoding is a flag byte followed by length-prefixed strings."""
        at = self._offset(address)
        texts, rest = [], at + 1
        for _ in range(2 if self._data[at] & 2 else 1):
            length = shift = 0
            while True:
                byte, rest = self._data[rest], rest + 1
                length |= (byte & 127) << shift
                shift += 7
                if byte < 128:
                    break
            texts.append(self._data[rest : rest + length].decode())
            rest += length
        return texts[0], texts[1] if len(texts) > 1 else ""

    def _read(self, form: str, address: int) -> tuple[Any, ...]:
        return struct.unpack_from(form, self._data, self._offset(address))

    def _offset(self, address: int) -> int:
        return next(
            at + address - start for start, at, size in self._sections.values() if start <= address < start + size
        )

    def _until_zero(self, at: int) -> str:
        return self._data[at : self._data.index(b"\0", at)].decode()

    def _all(self, wanted: bytes, at: int, end: int) -> Iterator[int]:
        while (at := self._data.find(wanted, at, end)) >= 0:
            yield at
            at += 1
