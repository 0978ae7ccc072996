"""Parse a client's SPDY frames. The result must not depend on how the bytes are split into reads."""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator

from orchestr8 import limits
from orchestr8.errors import RemoteProtocolError
from orchestr8.master.apiserver.verbs.streams import spdy
from tests.fuzz.target import Target


def run(data: bytes) -> None:
    assert _parse(data, len(data) + 1) == _parse(data, max(3, len(data) // 16))


def _parse(data: bytes, read_bytes: int) -> tuple[list[spdy.Event], dict[int, bytearray]] | str:
    """Return the events without their data and the data of each stream, or the error message."""
    reader = spdy.SpdyReader()
    events: list[spdy.Event] = []
    streams: dict[int, bytearray] = {}
    try:
        for start in range(0, len(data), read_bytes):
            for event in reader.feed(data[start : start + read_bytes]):
                if not isinstance(event, spdy.Data):
                    events.append(event)
                    continue
                streams.setdefault(event.stream, bytearray()).extend(event.data)
                if event.last:
                    events.append(spdy.Data(event.stream, b"", last=True))
    except RemoteProtocolError as error:
        return error.message
    return events, streams


def _seeds() -> Iterator[bytes]:
    writer = spdy.SpdyWriter()
    yield writer.open(1, {"streamType": "data", "port": "80"}) + writer.open(3, {}) + writer.data(1, b"hi", last=True)
    yield writer.ping(1) + writer.reset(1, spdy.CANCEL) + writer.data(3, b"")
    # Without compression, a mutation of the frame changes the headers instead of breaking the zlib stream.
    for frame_type, prefix_bytes in ((1, 10), (8, 4)):
        compressor = zlib.compressobj(level=0, zdict=spdy.DICTIONARY)
        block = compressor.compress(struct.pack(">II4sI2s", 1, 4, b"port", 2, b"80"))
        body = bytes(prefix_bytes) + block + compressor.flush(zlib.Z_SYNC_FLUSH)
        yield struct.pack(">HHI", 0x8003, frame_type, len(body)) + body


# Frames are parsed on the event loop, and the target parses each input twice.
TARGET = Target(run, _seeds, max_bytes=64 * limits.KIB, budget_seconds=0.2)
