"""Decode a protobuf request body.

An input is the object's encoded fields, after two bytes that choose its kind. Mutations would rarely keep the lengths
in an envelope consistent, so the target adds the envelope. An input that starts with ``k8s`` is a complete body.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import msgspec

from orchestr8 import limits
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.formats import protobuf, protobuf_schema
from orchestr8.master.apiserver.messages import HttpError
from tests.fuzz.target import Target
from tests.support.apiserver.formats.packing import enveloped, field

# A client may name any message as its kind, including those that only occur inside objects.
_MESSAGES = [
    (version, name) for version in sorted(protobuf_schema.VERSIONS) for name in protobuf_schema.message_texts(version)
]
_SCALARS: dict[str, int | bytes] = {"integer": 7, "flag": 1, "text": b"x", "bytes": b"\xff", "json": b'{"a":[1]}'}


def run(data: bytes) -> None:
    if not data.startswith(protobuf.MAGIC):
        data = enveloped(*_MESSAGES[int.from_bytes(data[:2], "big") % len(_MESSAGES)], data[2:])
    with suppress(BadRequest, HttpError):
        msgspec.json.encode(protobuf.decode(data))


def _seeds() -> Iterator[bytes]:
    yield enveloped("v1", "ConfigMap", _sample("v1", "ConfigMap", depth=1))
    for index, message in enumerate(_MESSAGES):
        yield index.to_bytes(2, "big") + _sample(*message, depth=0)


def _sample(version: str, name: str, depth: int) -> bytes:
    """Encode a message in which every field is set, down to ``depth`` nested messages."""
    encoded = b""
    for number, known in protobuf_schema.message_fields(version, name).items():
        if known.type == "number":
            continue
        if known.api_version:
            value: int | bytes = _sample(known.api_version, known.type, depth - 1) if depth else b""
        else:
            value = _SCALARS.get(known.type, field(1, b"1" if known.type == "Quantity" else 1))
        encoded += field(number, field(1, b"key") + field(2, value) if known.map else value)
    return encoded


# Large bodies are decoded in a thread.
TARGET = Target(run, _seeds, max_bytes=limits.HTTP_BODY_BYTES, budget_seconds=2.0)
