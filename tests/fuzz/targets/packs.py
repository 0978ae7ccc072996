"""Read an input as a pack of assignments, and as the content of one. A pack that is cut off must be rejected."""

from __future__ import annotations

import zlib

import msgspec

from orchestr8 import limits
from orchestr8.errors import BadRequest
from orchestr8.rpc.methods.nodes import AssignmentsMessage
from orchestr8.rpc.packs import pack, unpack
from tests.fuzz.target import Target

_CHANGES: AssignmentsMessage = {"revision": 1, "put": [{"kind": "Pod", "data": b"{}"}], "gone": [("Pod", "a", "b")]}


def run(data: bytes) -> None:
    for packed in (data, zlib.compress(data, zlib.Z_BEST_SPEED)):
        if (changes := _read(packed)) is not None:
            assert unpack(again := pack(changes)) == changes
            assert _read(again[:-1]) is None


def _read(packed: bytes) -> AssignmentsMessage | None:
    try:
        return unpack(packed)
    except BadRequest:
        return None


TARGET = Target(
    run,
    seeds=lambda: (pack(_CHANGES), msgspec.msgpack.encode(_CHANGES), msgspec.msgpack.encode({"newer": [[[1]]]})),
    max_bytes=limits.RPC_FRAME_BYTES,
    budget_seconds=1.0,
    words=tuple(map(msgspec.msgpack.encode, AssignmentsMessage.__annotations__)),
)
