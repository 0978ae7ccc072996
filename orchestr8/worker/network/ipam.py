"""Allocates pod IPs: the least recently used free address in the node's pod CIDR. Pure.

A replacement pod therefore gets a different address, and connections to the old one fail instead of reaching the wrong
pod. The network address belongs to the node itself in the overlay (``node_address``), and the broadcast address is
unused. A pod's IPv6 address has the same offset in the IPv6 CIDR as its IPv4 address has in the IPv4 CIDR, so one pool
serves both families without duplicates.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection

import msgspec

from orchestr8.errors import LimitExceeded
from orchestr8.worker.network import families

_NODE_OFFSET_V6 = 0xFFFF  # the first address of an IPv6 subnet is the subnet-router anycast address (RFC 4291)


class Pool(msgspec.Struct, frozen=True):
    """An address pool. ``order`` lists every usable address, least recently used first."""

    cidr: str
    order: tuple[str, ...]


def pool(cidr: str, in_use: Collection[str] = ()) -> Pool:
    """Return the pool for a node that is starting. Allocation continues after the highest address in use.

    Raises ValueError unless ``cidr`` is an IPv4 CIDR such as 10.70.1.0/24.
    """
    network = ipaddress.IPv4Network(cidr)
    usable = [str(address) for address in network.hosts() if address != network.network_address]
    start = max((usable.index(ip) + 1 for ip in in_use if ip in usable), default=0)
    return Pool(cidr, (*usable[start:], *usable[:start]))


def allocate(pool: Pool, in_use: Collection[str]) -> tuple[str, Pool]:
    """Return a free address and the updated pool. Raises LimitExceeded if no address is free."""
    for ip in pool.order:
        if ip not in in_use:
            return ip, release(pool, ip)
    raise LimitExceeded(f"no free address in {pool.cidr}: all {len(pool.order)} are in use by pods on this node")


def release(pool: Pool, ip: str) -> Pool:
    """Return the pool with ``ip`` marked as most recently used. Addresses outside the CIDR are ignored."""
    if ip not in pool.order:
        return pool
    return Pool(pool.cidr, (*(other for other in pool.order if other != ip), ip))


def pod_addresses(ip: str, pod_cidrs: Collection[str]) -> tuple[str, ...]:
    """Return ``ip`` and, if the node has an IPv6 CIDR, the address at the same offset in it."""
    v4, v6 = families.first(4, pod_cidrs), families.first(6, pod_cidrs)
    if not v4 or not v6:
        return (ip,)
    offset = int(ipaddress.IPv4Address(ip)) - int(ipaddress.IPv4Network(v4).network_address)
    return (ip, str(ipaddress.IPv6Network(v6)[offset]))


def node_address(cidr: str) -> str:
    """Return the node's own address in its pod CIDR, which is never allocated to a pod."""
    if families.is_v6(cidr):
        return str(ipaddress.IPv6Network(cidr)[_NODE_OFFSET_V6])
    return str(ipaddress.IPv4Network(cidr).network_address)
