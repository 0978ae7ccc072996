"""Checks whether a host is up. Its kernel responds even if every process on it is starved or dead.

An ICMP echo reply counts as a response, and so does any reply from a TCP port, even "connection refused". A router's
"host unreachable" does not. If this process is not permitted to send ICMP, only TCP is used.
"""

from __future__ import annotations

import ipaddress
import socket

import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.api.network.sites import nat_address
from orchestr8.util.addresses import is_routable_unicast
from orchestr8.util.running_time import move_on_after_running

_RETRY_SECONDS = 0.4  # one lost packet does not mean that the host is down
_PORT = 7443  # open in the firewalls of masters; other hosts refuse the connection, which also counts
# Echo requests of type 8, or 128 in IPv6, with identifier and sequence 0. The kernel computes IPv6's checksum.
_ECHOES = {
    socket.AF_INET: (socket.IPPROTO_ICMP, b"\x08\x00\xf7\xff" + bytes(4)),
    socket.AF_INET6: (socket.IPPROTO_ICMPV6, b"\x80" + bytes(7)),
}


def reachable_address(node: Node) -> str:
    """Return the address at which other hosts can reach the node's host, or "" if the node reports none.

    A master gets "" for a node behind NAT, whose address may belong to a stranger in the master's network. Workers do
    not receive the NAT annotation, and are asked only about the nodes of their own site.
    """
    if nat_address(node):
        return ""
    for address in node.internal_addresses:
        try:
            ip = ipaddress.ip_address(address)
        except ValueError:
            continue  # a hostname
        if is_routable_unicast(ip):
            return str(ip)
    return ""


async def is_reachable(ip: str) -> bool:
    """Return whether the host responds within limits.PING_SECONDS."""
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    responded = trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_probe_icmp, family, ip, responded)
        nursery.start_soon(_probe_tcp, family, ip, responded)
        with move_on_after_running(limits.PING_SECONDS):
            await responded.wait()
        nursery.cancel_scope.cancel()
    return responded.is_set()


async def _probe_tcp(family: socket.AddressFamily, ip: str, responded: trio.Event) -> None:
    try:
        with trio.socket.socket(family, socket.SOCK_STREAM) as tcp:
            await tcp.connect((ip, _PORT))
    except (ConnectionRefusedError, ConnectionResetError):
        responded.set()
    except OSError:
        return  # no response, or this host has no network of this address family
    else:
        responded.set()


async def _probe_icmp(family: socket.AddressFamily, ip: str, responded: trio.Event) -> None:
    protocol, echo = _ECHOES[family]
    try:
        with _icmp_socket(family, protocol) as icmp:
            await icmp.connect((ip, 0))  # a connected socket receives only packets from the target host
            while not responded.is_set():
                await icmp.send(echo)
                with trio.move_on_after(_RETRY_SECONDS):
                    await icmp.recv(64)
                    responded.set()
    except OSError:
        return


def _icmp_socket(family: socket.AddressFamily, protocol: int) -> trio.socket.SocketType:
    """Open a raw or a datagram ICMP socket. Raises OSError if neither is permitted."""
    try:
        return trio.socket.socket(family, socket.SOCK_RAW, protocol)
    except PermissionError:
        return trio.socket.socket(family, socket.SOCK_DGRAM, protocol)
