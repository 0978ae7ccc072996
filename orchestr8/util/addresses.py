"""Parses IP addresses and networks, rejecting IPv6 zones.

Python accepts any text after the ``%`` of an IPv6 address, including newlines. That text could inject directives when
the address is written to a rule set or a resolv.conf. Kubernetes rejects zones too.
"""

from __future__ import annotations

import ipaddress
from functools import lru_cache

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Network = ipaddress.IPv4Network | ipaddress.IPv6Network

_ADDRESS_CHARS = 45
_CACHED_ADDRESSES = 4_096  # parsing is slow, and many decisions read the addresses of all nodes
SHARED_RANGE = ipaddress.ip_network("100.64.0.0/10")  # carrier-grade NAT and Tailscale (RFC 6598)
_PRIVATE_RANGES = (
    SHARED_RANGE,
    *map(ipaddress.ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")),
)


def parse_address(text: str) -> Address:
    """Parse an IP address. Raises ValueError."""
    return ipaddress.ip_address(_without_zone(text))


def parse_network(text: str, *, strict: bool = True) -> Network:
    """Parse a network in CIDR notation. Raises ValueError."""
    return ipaddress.ip_network(_without_zone(text), strict=strict)


def is_routable_unicast(address: Address) -> bool:
    """Return whether this is a unicast address that other hosts can use to reach a host."""
    return not (address.is_loopback or address.is_link_local or address.is_multicast or address.is_unspecified)


def canonical_address(text: str) -> str:
    """Return the address in canonical form, or "" if it is not an IP address."""
    return _canonical_address(text) if len(text) <= _ADDRESS_CHARS else ""


def unicast_address(text: str) -> str:
    """Return the canonical form of a routable unicast address, or "" for any other text."""
    return _unicast_address(text) if len(text) <= _ADDRESS_CHARS else ""


@lru_cache(_CACHED_ADDRESSES)
def _canonical_address(text: str) -> str:
    try:
        return str(parse_address(text))
    except ValueError:
        return ""


@lru_cache(_CACHED_ADDRESSES)
def _unicast_address(text: str) -> str:
    try:
        address = parse_address(text)
    except ValueError:
        return ""
    if isinstance(address, ipaddress.IPv6Address):
        address = address.ipv4_mapped or address
    return str(address) if is_routable_unicast(address) else ""


def is_private(text: str) -> bool:
    """Return whether the text is an address in a range that is reserved for private networks."""
    address = unicast_address(text)
    return bool(address) and any(parse_address(address) in each for each in _PRIVATE_RANGES)


def _without_zone(text: str) -> str:
    if "%" in text:
        raise ValueError(f"{text!r} has a zone: write the address without it")
    return text
