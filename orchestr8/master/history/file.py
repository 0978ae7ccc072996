"""Store the history in one append-only file of checksummed blocks, which is rewritten from time to time.

Each rewrite uses the next file number, because a Disk may cache open files by name and an encryption key stream must
never be reused.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from orchestr8 import limits
from orchestr8.errors import CorruptState
from orchestr8.master.history.entry import HistoryEntry
from orchestr8.raft.files import blocks
from orchestr8.raft.files.disk import Disk
from orchestr8.raft.health.disk_reserve import reserve_bytes

_PREFIX = "entries-"
_READ_BYTES = 4 * limits.MIB
_BATCH_BYTES = 256 * limits.KIB

Gap = tuple[int, int]  # revisions after the first number, up to and including the second


class Batch(msgspec.Struct, frozen=True, array_like=True):
    """A batch of entries for the file or for another master.

    With this batch, all entries up to ``revision`` are present, except for ``gaps``. A ``revision`` of 0 means that
    more batches follow.
    """

    revisions: list[HistoryEntry]
    notes: list[HistoryEntry]
    revision: int = 0
    gaps: list[Gap] = []


_decoder = msgspec.msgpack.Decoder(Batch)


def encoded(
    revisions: Iterable[HistoryEntry], notes: Iterable[HistoryEntry], revision: int, gaps: list[Gap]
) -> Iterator[bytes]:
    """Split any number of entries into small batches, and yield them encoded."""
    for part in _parts(revisions):
        yield msgspec.msgpack.encode(Batch(part, []))
    for part in _parts(notes):
        yield msgspec.msgpack.encode(Batch([], part))
    yield msgspec.msgpack.encode(Batch([], [], revision, gaps))


def decoded(payload: bytes) -> Batch:
    """Decode one payload from ``encoded``. Raises CorruptState."""
    try:
        return _decoder.decode(payload)
    except msgspec.MsgspecError as error:
        raise CorruptState(f"cannot decode a history batch: {error}") from error


def _parts(entries: Iterable[HistoryEntry]) -> Iterator[list[HistoryEntry]]:
    part: list[HistoryEntry] = []
    size_bytes = 0
    for entry in entries:
        part.append(entry)
        size_bytes += entry.size_bytes
        if size_bytes >= _BATCH_BYTES:
            yield part
            part, size_bytes = [], 0
    if part:
        yield part


class HistoryFile:
    """Reads and writes the history file in its own directory. Every method can raise OSError.

    ``size_bytes`` is 0 when appending is not allowed: there is no file, or its last block may be incomplete.
    """

    def __init__(self, disk: Disk) -> None:
        self.size_bytes = 0
        self._disk = disk
        self._number = 0

    async def read(self) -> list[bytes]:
        """Return the encoded batches up to the last complete one. Raises CorruptState."""
        suffixes = (name.removeprefix(_PREFIX) for name in await self._disk.names())
        self._number = max((int(suffix) for suffix in suffixes if suffix.isdecimal()), default=0)
        await self._remove_others()
        chunks: list[bytes] = []
        while self._number and (chunk := await self._disk.read(self._name, len(chunks) * _READ_BYTES, _READ_BYTES)):
            chunks.append(chunk)
        content = b"".join(chunks)
        chunks.clear()
        payloads, end = blocks.read(self._name, content)
        self.size_bytes = end if end == len(content) else 0
        return payloads

    async def append(self, batches: Iterable[bytes]) -> None:
        await self._check_space()
        offset, self.size_bytes = self.size_bytes, 0
        for data in _joined(_blocks(offset, batches)):
            await self._disk.append(self._name, offset, data)
            offset += len(data)
        self.size_bytes = offset

    async def replace(self, batches: Iterable[bytes]) -> None:
        self.size_bytes = 0
        await self._check_space()
        sizes: list[int] = []

        def measured() -> Iterator[bytes]:
            for block in _blocks(0, batches):
                sizes.append(len(block))
                yield block

        await self._disk.replace(f"{_PREFIX}{self._number + 1}", measured())
        self._number += 1
        await self._remove_others()
        self.size_bytes = sum(sizes)

    @property
    def _name(self) -> str:
        return f"{_PREFIX}{self._number}"

    async def _remove_others(self) -> None:
        for name in await self._disk.names():
            if name != self._name:
                await self._disk.remove(name)

    async def _check_space(self) -> None:
        space = await self._disk.space()
        if space.free_bytes < 2 * reserve_bytes(space.total_bytes):
            raise OSError("the disk is nearly full, and the remaining space is reserved for the Raft log")


def _blocks(offset: int, batches: Iterable[bytes]) -> Iterator[bytes]:
    for payload in batches:
        block = blocks.block(offset, payload)
        offset += len(block)
        yield block


def _joined(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Join small chunks up to a batch, because each append waits for the disk. Larger appends need more memory."""
    joined = b""
    for chunk in chunks:
        joined += chunk
        if len(joined) >= _BATCH_BYTES:
            yield joined
            joined = b""
    if joined:
        yield joined
