"""Test whether packets of the pods' size reach the other nodes, with echo requests that must not be fragmented.

They go to each node's address in its pod range, so they take the same way as the pods' packets, through the tunnel
where there is one. The reply has the same size. One probe thus tests both directions, and each node probes all others.
The usual fault is a path that silently drops large packets. A small packet tells it from a node that is not there; then
the largest size that passes is searched.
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
ANSWER_SECONDS = 0.5
TRIES = 2
AT_ONCE = 8
_ECHO_REQUEST, _ECHO_REPLY = 8, 0
_HEADER_BYTES = 28  # of IPv4 and ICMP
_STEP_BYTES = 4
_IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE = 10, 3  # linux/in.h: set "don't fragment" and ignore the known path MTU

Passes = Callable[[int], Awaitable[bool]]


async def largest_passing(packet_bytes: int, passes: Passes) -> int:
    """Return the largest packet size that passes, within 4 bytes.

    Return ``packet_bytes`` if that passes, and 0 if not even small packets do.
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
    return low


async def probe(targets: Sequence[tuple[str, str, int]], source: str) -> tuple[ProbedPath, ...]:
    """Probe the targets, each given as (node, address, size), with packets from ``source``. Raise NetworkFailed if this
    process may not send them."""
    paths: list[ProbedPath] = []
    limiter = trio.CapacityLimiter(AT_ONCE)
    _icmp_socket().close()  # fails here, once, if this process may not send echo requests

    async def one(node: str, address: str, packet_bytes: int) -> None:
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
            nursery.start_soon(one, *target)
    return tuple(sorted(paths, key=lambda each: each.node))


def _icmp_socket() -> trio.socket.SocketType:
    try:
        made = trio.socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    except OSError as error:
        raise NetworkFailed(f"no packets can be sent to probe paths: {error.strerror}") from error
    made.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE)
    return made


async def _echo(icmp: trio.socket.SocketType, size: int) -> bool:
    for _ in range(TRIES):
        token = os.urandom(8)
        request = echo_request(token, size)
        with trio.move_on_after(ANSWER_SECONDS):
            try:
                await icmp.send(request)
                while True:
                    answer = await icmp.recv(65_535)
                    header = (answer[0] & 0x0F) * 4
                    if answer[header] == _ECHO_REPLY and answer[header + 8 : header + 16] == token:
                        return len(answer) == size
            except OSError:  # the packet is larger than the link allows, or there is no route
                return False
    return False


def echo_request(token: bytes, size: int) -> bytes:
    """Return an ICMP echo request that makes an IPv4 packet of ``size`` bytes (RFC 792)."""
    body = token + bytes(size - _HEADER_BYTES - len(token))
    identifier, sequence = struct.unpack("!HH", token[:4])
    head = struct.pack("!BBHHH", _ECHO_REQUEST, 0, 0, identifier, sequence)
    return struct.pack("!BBHHH", _ECHO_REQUEST, 0, internet_checksum(head + body), identifier, sequence) + body
