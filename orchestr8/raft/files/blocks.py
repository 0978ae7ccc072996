"""The checksummed blocks of a journal file, and how to distinguish a torn write from corruption.

A block consists of a magic number, its own offset, the payload length, a CRC-32 and the payload. A block is written
only after the previous block is durable. An invalid block at the very end is therefore a write that was torn by a power
loss: it was never acknowledged, and is truncated. An invalid block that is followed by a valid one means that durable
data is corrupt, which raises CorruptState.
"""

from __future__ import annotations

import struct
import zlib

from orchestr8.errors import CorruptState

BROKEN = "replace this master, or restore a backup"
_MAGIC = b"\xa8o8J"
_BLOCK = struct.Struct("<4sQII")  # magic, offset of this block in its file, length of the payload, crc32
_POSITION = struct.Struct("<QI")  # the checksum also covers the offset and length
_SECTOR_BYTES = 512  # a disk writes a sector atomically


def block(offset: int, payload: bytes) -> bytes:
    """Return the encoded block for position ``offset`` of its file."""
    checksum = zlib.crc32(payload, zlib.crc32(_POSITION.pack(offset, len(payload))))
    return _BLOCK.pack(_MAGIC, offset, len(payload), checksum) + payload


def read(name: str, content: bytes) -> tuple[list[bytes], int]:
    """Return the payloads of the valid blocks and the offset at which they end.

    Raises CorruptState if durable data is damaged.
    """
    payloads, offset = [], 0
    while (payload := _read_block(content, offset)) is not None:
        payloads.append(payload)
        offset += _BLOCK.size + len(payload)
    later = content.find(_MAGIC, offset + 1)
    while later >= 0:
        if _read_block(content, later) is not None:
            raise CorruptState(f"{name} is damaged at byte {offset}, before valid data at byte {later}: {BROKEN}")
        later = content.find(_MAGIC, later + 1)
    if _was_durable(content, offset):
        raise CorruptState(f"{name} is damaged at byte {offset}, and more data was written after it: {BROKEN}")
    return payloads, offset


def _read_block(content: bytes, offset: int) -> bytes | None:
    """Return the payload of the block at ``offset``, or None if the block is incomplete or damaged."""
    if offset + _BLOCK.size > len(content):
        return None
    magic, written_offset, length, checksum = _BLOCK.unpack_from(content, offset)
    payload = content[offset + _BLOCK.size : offset + _BLOCK.size + length]
    if magic != _MAGIC or written_offset != offset or len(payload) != length:
        return None
    good = zlib.crc32(payload, zlib.crc32(_POSITION.pack(offset, length)))
    return payload if good == checksum else None


def _was_durable(content: bytes, offset: int) -> bool:
    """Return whether the invalid block at ``offset`` was once durable.

    It was if its header is intact and there is data after its end, which only a later write can have put there. A
    header that spans two sectors may itself be torn, so it proves nothing. Neither does a header in which only the
    length is wrong, because the data after the apparent end is then the block's own payload.
    """
    end = offset + _BLOCK.size
    if end > len(content) or offset // _SECTOR_BYTES != (end - 1) // _SECTOR_BYTES:
        return False
    magic, written_offset, length, checksum = _BLOCK.unpack_from(content, offset)
    rest = content[end:]
    if zlib.crc32(rest, zlib.crc32(_POSITION.pack(offset, len(rest)))) == checksum:
        return False
    return magic == _MAGIC and written_offset == offset and length > 0 and any(rest[length:])
