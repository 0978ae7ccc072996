"""Parses IP addresses and networks, rejecting IPv6 zones.

Python accepts any text after the ``%`` of an IPv6 address, including newlines. That text could inject directives when
the address is written to a rule set or a resolv.conf. Kubernetes rejects zones too.
"""

from __future__ import annotations

import ipaddress

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def parse_address(text: str) -> Address:
    """Parse an IP address. Raises ValueError."""
    return ipaddress.ip_address(_without_zone(text))


def parse_network(text: str, *, strict: bool = True) -> Network:
    """Parse a network in CIDR notation. Raises ValueError."""
    return ipaddress.ip_network(_without_zone(text), strict=strict)


def is_routable_unicast(address: Address) -> bool:
    """Return whether this is a unicast address that other hosts can use to reach a host."""
    return not (address.is_loopback or address.is_link_local or address.is_multicast or address.is_unspecified)


def _without_zone(text: str) -> str:
    if "%" in text:
        raise ValueError(f"{text!r} has a zone: write the address without it")
    return text
