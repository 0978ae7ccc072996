"""Tests of SPDY/3.1 frame parsing, with valid and malformed input."""

from __future__ import annotations

import contextlib
import struct
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.errors import RemoteProtocolError
from orchestr8.master.apiserver.verbs.streams import spdy
from orchestr8.master.apiserver.verbs.streams.spdy import Data, GoneAway, Ping, Reset, SpdyReader, SpdyWriter, SynStream


def test_the_dictionary_is_the_one_of_the_specification() -> None:
    assert (len(spdy.DICTIONARY), zlib.adler32(spdy.DICTIONARY)) == (1423, 0xE3C6A7C2)


def test_header_names_are_lower_cased() -> None:
    writer, reader = SpdyWriter(), SpdyReader()
    for stream, kind in ((1, "error"), (3, "data")):
        frame = writer.open(stream, {"StreamType": kind, "port": "80", "requestID": "0"})
        assert reader.feed(frame) == [SynStream(stream, {"streamtype": kind, "port": "80", "requestid": "0"})]


@given(st.lists(st.binary(max_size=40_000), max_size=5), st.integers(1, 5_000))
def test_data_is_reassembled_from_any_chunking(pieces: list[bytes], cut: int) -> None:
    writer, reader = SpdyWriter(), SpdyReader()
    wire = b"".join(writer.data(3, piece) for piece in pieces) + writer.data(3, b"", last=True)
    events = [event for at in range(0, len(wire), cut) for event in reader.feed(wire[at : at + cut])]
    assert all(isinstance(event, Data) and len(event.data) <= spdy.DATA_CHUNK_BYTES for event in events)
    assert b"".join(event.data for event in events if isinstance(event, Data)) == b"".join(pieces)
    assert [event.last for event in events if isinstance(event, Data)][-1] is True


def test_only_the_last_chunk_of_a_long_frame_has_the_fin_flag() -> None:
    data = bytes(3 * spdy.DATA_CHUNK_BYTES)
    assert [
        event.last for event in SpdyReader().feed(SpdyWriter().data(5, data, last=True)) if isinstance(event, Data)
    ] == [
        False,
        False,
        True,
    ]


def test_reset_ping_and_goaway_are_reported_and_other_frames_are_skipped() -> None:
    writer = SpdyWriter()
    window = struct.pack(">HHIII", 0x8003, 9, 8, 3, 65536)
    settings = struct.pack(">HHII", 0x8003, 4, 4, 0)
    goodbye = struct.pack(">HHIII", 0x8003, 7, 8, 0, 0)
    wire = window + settings + writer.ping(7) + writer.reset(3, spdy.CANCEL) + goodbye
    assert SpdyReader().feed(wire) == [Ping(7), Reset(3), GoneAway()]


@pytest.mark.parametrize(
    "wire",
    [
        struct.pack(">HHI", 0x8002, 1, 0),  # wrong version
        struct.pack(">HHI", 0x8003, 99, 0),  # unknown frame type
        struct.pack(">HHI", 0x8003, 1, 1 << 20),  # oversized control frame
        struct.pack(">HHI", 0x8003, 6, 2) + b"ab",  # truncated ping
        struct.pack(">HHI", 0x8003, 1, 14) + bytes(10) + b"junk",  # headers that are not valid zlib data
    ],
)
def test_malformed_frames_are_rejected(wire: bytes) -> None:
    with pytest.raises(RemoteProtocolError):
        SpdyReader().feed(wire)


def test_header_decompression_bomb_is_rejected() -> None:
    packer = zlib.compressobj(zdict=spdy.DICTIONARY)
    block = packer.compress(bytes(10 << 20)) + packer.flush(zlib.Z_SYNC_FLUSH)
    with pytest.raises(RemoteProtocolError):
        SpdyReader().feed(struct.pack(">HHI", 0x8003, 1, 10 + len(block)) + bytes(10) + block)


@given(st.binary(max_size=400))
def test_arbitrary_bytes_parse_or_raise_a_protocol_error(wire: bytes) -> None:
    with contextlib.suppress(RemoteProtocolError):
        SpdyReader().feed(b"\x80\x03" + wire)
