"""Compressed sets of changes, which a master encodes once and sends to all its workers. Pure."""

from __future__ import annotations

import zlib

import msgspec

from orchestr8 import limits
from orchestr8.errors import BadRequest
from orchestr8.rpc.methods.nodes import AssignmentsMessage


def pack(changes: AssignmentsMessage) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(changes), zlib.Z_BEST_SPEED)


def unpack(data: bytes) -> AssignmentsMessage:
    """Raise BadRequest if the pack is damaged, or would not fit in a frame without compression."""
    stream = zlib.decompressobj()
    try:
        encoded = stream.decompress(data, limits.RPC_FRAME_BYTES)
        if not stream.eof:  # the checksum is at the end
            raise zlib.error("it is truncated or too large")
        return msgspec.msgpack.decode(encoded, type=AssignmentsMessage)
    except (zlib.error, msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise BadRequest(f"cannot read a pack of assignments: {error}") from error
