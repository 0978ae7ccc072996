"""The snapshot file format. A snapshot is the state at an index, which allows the log before it to be deleted.

A file starts with a magic number, followed by blocks of length, CRC-32 and data: the header (format, index, term,
members), the chunks of State.dump, and an empty block that marks the end. The file is named after its index, and is
written under a temporary name and then renamed. A file with its final name is therefore complete, and an invalid one is
corrupt (CorruptState), never a torn write. This module does no I/O.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import msgpack
import msgspec

from orchestr8.errors import CorruptState
from orchestr8.raft.membership.members import Member, Members

FORMAT = 1
PREFIX = "snapshot-"
_MAGIC = b"o8snap\r\n"
_BLOCK = struct.Struct("<II")  # length, crc32
_REMEDY = "delete this master's data so that it copies the state from the other masters, or restore a backup"


@dataclass(frozen=True, slots=True)
class SnapshotHead:
    """The index and term of the last entry in a snapshot, and the membership at that index (None in old files)."""

    index: int
    term: int
    members: Members | None

    @property
    def name(self) -> str:
        return f"{PREFIX}{self.index:020d}"


def encode(head: SnapshotHead, chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the content of the file lazily, one block at a time."""
    yield _MAGIC + _block(msgpack.packb([FORMAT, head.index, head.term, _encode_members(head.members)]))
    for chunk in chunks:
        yield _block(chunk)
    yield _block(b"")


class SnapshotReader:
    """Incremental parser that verifies a snapshot file and yields the chunks of the state."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._head: SnapshotHead | None = None
        self._buffer = bytearray()
        self._offset = 0  # file offset of the buffered data
        self._has_magic = self._ended = False

    def feed(self, piece: bytes) -> Iterator[bytes]:
        """Yield the chunks that ``piece`` completes. Consume them all before the next call. Raises CorruptState."""
        self._buffer += piece
        for block in self._blocks():
            if self._head is None:
                self._head = _read_head(self._name, block)
            else:
                yield block

    def finish(self) -> SnapshotHead:
        """Return the header, or raise CorruptState if the final block is missing."""
        if not self._ended or self._head is None:
            raise CorruptState(f"{self._name} ends at byte {self._offset} without its last block: {_REMEDY}")
        return self._head

    def _blocks(self) -> Iterator[bytes]:
        if not self._has_magic:
            if not _MAGIC.startswith(self._buffer[: len(_MAGIC)]):
                raise CorruptState(f"{self._name} is not a snapshot: {_REMEDY}")
            if len(self._buffer) < len(_MAGIC):
                return
            self._has_magic = True
            self._drop(len(_MAGIC))
        while len(self._buffer) >= _BLOCK.size and not self._ended:
            length, checksum = _BLOCK.unpack_from(self._buffer)
            if len(self._buffer) < _BLOCK.size + length:
                return
            data = bytes(self._buffer[_BLOCK.size : _BLOCK.size + length])
            if zlib.crc32(data) != checksum:
                raise CorruptState(f"{self._name} is damaged at byte {self._offset}: {_REMEDY}")
            self._drop(_BLOCK.size + length)
            if length:
                yield data
            else:
                self._ended = True
        if self._ended and self._buffer:
            raise CorruptState(f"{self._name} has data after its end: {_REMEDY}")

    def _drop(self, count: int) -> None:
        del self._buffer[:count]
        self._offset += count


def decode(name: str, content: bytes) -> tuple[SnapshotHead, Iterator[bytes]]:
    """Return the header and the verified chunks for State.load. Raises CorruptState."""
    reader = SnapshotReader(name)
    chunks = list(reader.feed(content))
    return reader.finish(), iter(chunks)


def _encode_members(members: Members | None) -> dict[str, Any]:
    """Encode the members as a map by name.

    The epoch and cluster id are stored under "", which is not a valid master name.
    """
    assert members is not None
    return {"": [members.epoch, members.cluster], **msgspec.to_builtins(members.members)}


def _decode_members(value: Any) -> Members | None:
    if not isinstance(value, dict):
        return None
    epoch, cluster = value.pop("")
    return Members(msgspec.convert(value, dict[str, Member]), int(epoch), str(cluster))


def newest(names: Sequence[str]) -> str | None:
    return max((name for name in names if name.startswith(PREFIX)), default=None)


def _block(data: bytes) -> bytes:
    return _BLOCK.pack(len(data), zlib.crc32(data)) + data


def _read_head(name: str, block: bytes) -> SnapshotHead:
    try:
        format_version, index, term, members = msgpack.unpackb(block)
        head = SnapshotHead(int(index), int(term), _decode_members(members))
    except (msgspec.ValidationError, ValueError, TypeError, KeyError, OverflowError, msgpack.UnpackException) as error:
        raise CorruptState(f"the header of {name} cannot be read: {_REMEDY}") from error
    if format_version != FORMAT:
        raise CorruptState(
            f"{name} has format {format_version}, but this version reads format {FORMAT}: run the version that wrote it"
        )
    return head
