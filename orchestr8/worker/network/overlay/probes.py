"""Probes the path MTU to other nodes with ICMP echo requests that must not be fragmented.

Requests go to each node's address in its pod CIDR, so they take the same path as pod traffic, including any tunnel. The
reply has the same size, so one probe tests both directions. Each node probes all others. The typical fault is a path
that silently drops large packets. A small packet distinguishes that from a node that is down, and a binary search then
finds the largest size that passes.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Awaitable, Callable, Sequence

import trio

from orchestr8.doctor.model import ProbedPath
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.network.services.neighbour_frames import internet_checksum

SMALL_BYTES = 128
LEAST_BYTES = 576  # every IPv4 host accepts packets of this size (RFC 791)
ECHO_TIMEOUT_SECONDS = 0.5
TRIES = 2
MAX_CONCURRENT_PROBES = 8
_ECHO_REQUEST, _ECHO_REPLY = 8, 0
_HEADER_BYTES = 28  # IPv4 and ICMP headers
_STEP_BYTES = 4
_IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE = 10, 3  # linux/in.h: set "don't fragment" and ignore the known path MTU

Passes = Callable[[int], Awaitable[bool]]


async def largest_passing(packet_bytes: int, passes: Passes) -> int:
    """Return the largest packet size that passes, to within 4 bytes.

    The result is ``packet_bytes`` if that passes, and 0 if even small packets are lost.
    """
    if await passes(packet_bytes):
        return packet_bytes
    if not await passes(SMALL_BYTES):
        return 0
    low, high = SMALL_BYTES, packet_bytes
    if await passes(min(LEAST_BYTES, packet_bytes)):
        low = min(LEAST_BYTES, packet_bytes)
    while high - low > _STEP_BYTES:
        middle = (low + high) // 2
        if await passes(middle):
            low = middle
        else:
            high = middle
    # If only the first packet was lost, the node may just have been unreachable at that moment.
    if high == packet_bytes and await passes(packet_bytes):
        return packet_bytes
    return low


async def probe(targets: Sequence[tuple[str, str, int]], source: str) -> tuple[ProbedPath, ...]:
    """Probe each (node, address, size) from ``source``. Raises NetworkFailed without permission for raw sockets."""
    paths: list[ProbedPath] = []
    limiter = trio.CapacityLimiter(MAX_CONCURRENT_PROBES)
    _icmp_socket().close()  # fail early, and only once, if raw sockets are not permitted

    async def probe_target(node: str, address: str, packet_bytes: int) -> None:
        async with limiter:
            with _icmp_socket() as icmp:

                async def passes(size: int) -> bool:
                    return await _echo(icmp, size)

                try:
                    await icmp.bind((source, 0))
                    await icmp.connect((address, 0))
                except OSError:  # there is no route
                    paths.append(ProbedPath(node, packet_bytes, 0))
                else:
                    paths.append(ProbedPath(node, packet_bytes, await largest_passing(packet_bytes, passes)))

    async with trio.open_nursery() as nursery:
        for target in targets:
            nursery.start_soon(probe_target, *target)
    return tuple(sorted(paths, key=lambda each: each.node))


def _icmp_socket() -> trio.socket.SocketType:
    try:
        sock = trio.socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    except OSError as error:
        raise NetworkFailed(f"cannot send path probes: {error.strerror}") from error
    sock.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE)
    return sock


async def _echo(icmp: trio.socket.SocketType, size: int) -> bool:
    for _ in range(TRIES):
        token = os.urandom(8)
        request = echo_request(token, size)
        with trio.move_on_after(ECHO_TIMEOUT_SECONDS):
            try:
                await icmp.send(request)
                while True:
                    reply = await icmp.recv(65_535)
                    header = (reply[0] & 0x0F) * 4
                    if reply[header] == _ECHO_REPLY and reply[header + 8 : header + 16] == token:
                        return len(reply) == size
            except OSError:  # the packet exceeds the link's MTU, or there is no route
                return False
    return False


def echo_request(token: bytes, size: int) -> bytes:
    """Return an ICMP echo request that makes an IPv4 packet of ``size`` bytes (RFC 792)."""
    body = token + bytes(size - _HEADER_BYTES - len(token))
    identifier, sequence = struct.unpack("!HH", token[:4])
    head = struct.pack("!BBHHH", _ECHO_REQUEST, 0, 0, identifier, sequence)
    return struct.pack("!BBHHH", _ECHO_REQUEST, 0, internet_checksum(head + body), identifier, sequence) + body
