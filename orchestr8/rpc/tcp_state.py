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


def read_tcp_state(tcp: trio.SocketStream) -> TcpState | None:
    """Return None if the socket is closed, or if the kernel does not report these fields."""
    try:
        sent, received, micros = _TCP_INFO.unpack(
            tcp.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        )
    except (OSError, struct.error):
        return None
    return TcpState(sent, received, micros / 1e6)
