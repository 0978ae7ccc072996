"""Stores a node's record of its copy. Blocking.

A frozen volume cannot resume until the record is written, so writing must work on a full disk. The file therefore has
two halves, which are overwritten in place in turn. Each has a checksum and a sequence number, so a write that a power
cut interrupts leaves the previous record.
"""

from __future__ import annotations

import os
import struct
import zlib
from pathlib import Path

import msgspec

from orchestr8.util.atomic_files import replace_file
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.replicas import LocalCopy

_HALF_BYTES = 4096
_CHECKSUM, _SEQUENCE = struct.Struct(">I"), struct.Struct(">Q")


def create(path: Path, copy: LocalCopy) -> None:
    replace_file(path, _encode(0, copy) + bytes(_HALF_BYTES))


def read(path: Path) -> LocalCopy:
    """Raises OSError, or VolumeFailed if both halves are damaged."""
    return _newest(path)[1]


def is_corrupt(path: Path) -> bool:
    """Return whether the file can be read, but both halves are damaged."""
    try:
        _newest(path)
    except (OSError, VolumeFailed) as error:
        return isinstance(error, VolumeFailed)
    return False


def update(path: Path, copy: LocalCopy) -> None:
    sequence = _newest(path)[0] + 1
    with path.open("r+b", buffering=0) as file:
        os.pwrite(file.fileno(), _encode(sequence, copy), sequence % 2 * _HALF_BYTES)
        try:
            os.fdatasync(file.fileno())
        except OSError:
            # Otherwise the page cache would present a record that is not on the disk.
            os.pwrite(file.fileno(), bytes(_HALF_BYTES), sequence % 2 * _HALF_BYTES)
            raise


def _encode(sequence: int, copy: LocalCopy) -> bytes:
    body = (_SEQUENCE.pack(sequence) + msgspec.json.encode(copy)).ljust(_HALF_BYTES - _CHECKSUM.size)
    return _CHECKSUM.pack(zlib.crc32(body)) + body


def _newest(path: Path) -> tuple[int, LocalCopy]:
    content = path.read_bytes()
    halves = (content[:_HALF_BYTES], content[_HALF_BYTES:])
    bodies = (half[_CHECKSUM.size :] for half in halves if len(half) == _HALF_BYTES and _is_intact(half))
    newest = max(bodies, default=None)  # a body starts with its sequence number
    if newest is None:
        raise VolumeFailed(f"{path} is corrupt")
    return _SEQUENCE.unpack_from(newest)[0], msgspec.json.decode(newest[_SEQUENCE.size :], type=LocalCopy)


def _is_intact(half: bytes) -> bool:
    return half.startswith(_CHECKSUM.pack(zlib.crc32(half[_CHECKSUM.size :])))
