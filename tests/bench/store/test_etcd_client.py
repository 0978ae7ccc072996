"""Tests of the benchmark's etcd client: HTTP/2 framing, protobuf encoding and rejected calls."""

from __future__ import annotations

import pytest

from tests.bench.store import etcd_wire
from tests.bench.store.http2 import Http2, Http2Failed
from tests.bench.store.load import sequence_of, value_of

SETTINGS_OF_SERVER = bytes.fromhex("000000040000000000")


def frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
    return len(body).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + body


def message(body: bytes) -> bytes:
    return b"\0" + len(body).to_bytes(4, "big") + body


def test_repeated_headers_use_the_hpack_dynamic_table() -> None:
    wire = Http2("127.0.0.1:2379", "https")
    wire.call(etcd_wire.PUT, b"")
    wire.call(etcd_wire.RANGE, b"")
    wire.out.clear()
    wire.call(etcd_wire.PUT, b"")
    wire.call(etcd_wire.RANGE, b"")
    # HPACK indexes from 62 (newest): Range path, te, content-type, authority, Put path.
    assert wire.out.startswith(frame(1, 4, 5, bytes([0x83, 0x87, 0x80 | 66, 0x80 | 65, 0x80 | 64, 0x80 | 63])))
    assert frame(1, 4, 7, bytes([0x83, 0x87, 0x80 | 62, 0x80 | 65, 0x80 | 64, 0x80 | 63])) in wire.out


def test_response_received_byte_by_byte_is_reassembled() -> None:
    wire = Http2("a", "https")
    stream = wire.call(etcd_wire.PUT, b"")
    answer = frame(1, 4, stream, b"\x88") + frame(0, 0, stream, message(b"yes")) + frame(1, 5, stream, b"trailers")
    messages = [each for byte in SETTINGS_OF_SERVER + answer for each in wire.receive(bytes([byte]))]
    assert messages == [(stream, b"yes")]


def test_call_that_ends_without_data_raises() -> None:
    wire = Http2("a", "https")
    stream = wire.call(etcd_wire.PUT, b"")
    with pytest.raises(Http2Failed, match="without an answer"):
        wire.receive(frame(1, 5, stream, b"grpc-status 14"))


def test_data_waits_for_the_servers_window() -> None:
    wire = Http2("a", "https")
    wire.out.clear()
    for _ in range(70):
        wire.call(etcd_wire.PUT, b"x" * 1_000)
    sent = len(wire.out)
    assert sent < 70 * 1_014
    wire.receive(frame(8, 0, 0, (1_000_000).to_bytes(4, "big")))
    assert len(wire.out) > 70 * 1_014


def test_put_requests_and_watch_events_carry_the_value() -> None:
    value = value_of("k-000001", 42, 256)
    assert len(value) == 256 and sequence_of(value) == 42
    kv = dict(etcd_wire.fields(etcd_wire.put(b"key", value)))
    assert kv == {1: b"key", 2: value}
    event = b"\x12" + _length(b"\x2a" + _length(value) + value) + b"\x2a" + _length(value) + value
    assert etcd_wire.watched_values(b"\x5a" + _length(event) + event) == [value]


def _length(value: bytes) -> bytes:
    assert 128 <= len(value) < 16_384
    return bytes([len(value) & 0x7F | 0x80, len(value) >> 7])
