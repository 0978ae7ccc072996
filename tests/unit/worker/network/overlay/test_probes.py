"""Tests of the path MTU search and its probe packets."""

from __future__ import annotations

import struct

import trio
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.worker.network.overlay.probes import SMALL_BYTES, echo_request, largest_passing


def search(wanted: int, limit: int) -> tuple[int, int]:
    tries = 0

    async def passes(size: int) -> bool:
        nonlocal tries
        tries += 1
        return size <= limit

    largest = trio.run(largest_passing, wanted, passes)
    return largest, tries


@given(st.integers(600, 9000), st.integers(SMALL_BYTES, 9000))
def test_the_size_found_passes_and_is_within_four_bytes_of_the_largest(wanted: int, limit: int) -> None:
    largest, tries = search(wanted, limit)
    assert largest <= limit
    assert largest >= min(wanted, limit) - 4
    assert tries <= 16


def test_unreachable_node_ends_the_search_early() -> None:
    assert search(1420, 0) == (0, 2)


def test_node_that_becomes_reachable_during_the_search_has_the_full_size() -> None:
    lost = [1420]

    async def passes(size: int) -> bool:
        return not (lost and lost.pop())

    assert trio.run(largest_passing, 1420, passes) == 1420


@given(st.integers(64, 1500))
def test_echo_request_has_the_right_size_and_checksum(size: int) -> None:
    packet = echo_request(b"01234567", size)
    assert len(packet) + 20 == size
    padded = packet + bytes(len(packet) % 2)
    total = sum(struct.unpack(f"!{len(padded) // 2}H", padded))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    assert total == 0xFFFF
