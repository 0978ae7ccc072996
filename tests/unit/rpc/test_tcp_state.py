"""Tests of the kernel's counters, on a loopback connection."""

from __future__ import annotations

import trio

from orchestr8.rpc.tcp_state import read_tcp_state


async def test_kernel_acknowledges_for_a_peer_that_reads_nothing() -> None:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with listener, await trio.open_tcp_stream(*listener.socket.getsockname()) as tcp:
        before = read_tcp_state(tcp)
        assert (before.segments_sent, before.segments_received) == (2, 1), "the handshake"
        assert 0 < before.min_round_trip_seconds < 10
        await tcp.send_all(b"x")
        with trio.fail_after(30):
            while read_tcp_state(tcp).segments_received == before.segments_received:  # noqa: ASYNC110 - no event
                await trio.sleep(0.01)
        assert read_tcp_state(tcp).segments_sent > before.segments_sent
    assert read_tcp_state(tcp) is None
