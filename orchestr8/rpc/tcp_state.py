"""Reads what the kernel knows about a TCP connection. Source: Linux, ``struct tcp_info`` in uapi/linux/tcp.h."""

from __future__ import annotations

import socket
import struct
from typing import NamedTuple, Protocol, runtime_checkable

import trio

_TCP_INFO = struct.Struct("=136xII4xI")  # tcpi_segs_out, tcpi_segs_in and tcpi_min_rtt (microseconds)


class TcpState(NamedTuple):
    """The segment counts include bare acknowledgements and retransmissions, and wrap around at 2**32."""

    segments_sent: int
    segments_received: int
    min_round_trip_seconds: float


@runtime_checkable
class ReportsTcpState(Protocol):
    """A byte stream that runs over TCP."""

    def tcp_state(self) -> TcpState | None: ...


def has_exchanged(segments: int, before: TcpState | None, after: TcpState | None) -> bool:
    """Return whether this many segments have passed each way. Retransmissions to a dead peer get no response."""
    if before is None or after is None:
        return False
    sent, received = after.segments_sent - before.segments_sent, after.segments_received - before.segments_received
    return min(sent % 2**32, received % 2**32) >= segments


def read_tcp_state(tcp: trio.SocketStream) -> TcpState | None:
    """Return None if the socket is closed, or if the kernel does not report these fields."""
    try:
        sent, received, micros = _TCP_INFO.unpack(
            tcp.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        )
    except (OSError, struct.error):
        return None
    return TcpState(sent, received, micros / 1e6)
