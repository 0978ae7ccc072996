"""Selects addresses and CIDRs by IP family. Those of a node or pod are always listed IPv4 first. Pure."""

from __future__ import annotations

import functools
from collections.abc import Iterable

from orchestr8.util.addresses import is_routable_unicast, parse_address, parse_network

FAMILIES = (4, 6)


def is_v6(text: str) -> bool:
    """Return whether a valid address or CIDR is IPv6."""
    return ":" in text


def of(version: int, values: Iterable[str]) -> tuple[str, ...]:
    return tuple(value for value in values if is_v6(value) == (version == 6))


def first(version: int, values: Iterable[str]) -> str:
    """Return the first value of this family, or "" if there is none."""
    return next(iter(of(version, values)), "")


def first_of_each(values: Iterable[str]) -> tuple[str, ...]:
    """Return the first value of each family, IPv4 first."""
    candidates = tuple(values)
    return tuple(value for version in FAMILIES if (value := first(version, candidates)))


def host_prefix(address: str) -> str:
    """Return the address as a single-host prefix, such as 10.70.1.5/32."""
    return f"{address}/{128 if is_v6(address) else 32}"


@functools.lru_cache(maxsize=4_096)  # each change of a hold checks the addresses of all Services
def valid_address(text: str) -> str:
    """Return the address in the kernel's notation, or "" if it is not a valid unicast host address."""
    try:
        parsed = parse_address(text)
    except ValueError:
        return ""
    return str(parsed) if is_routable_unicast(parsed) and text != "255.255.255.255" else ""


def valid_network(text: str) -> str:
    """Return the CIDR in the kernel's notation, or "" if it is invalid or so large that it would cover others."""
    try:
        parsed = parse_network(text)
    except ValueError:
        return ""
    return str(parsed) if parsed.prefixlen >= 8 else ""
