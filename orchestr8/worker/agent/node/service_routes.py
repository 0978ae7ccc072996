"""Finds the cluster IPs that need their own route because they come from an additional ServiceCIDR. Pure.

Such a range is not routed as a whole, because the masters do not know what else a host may need to reach in it.
"""

from __future__ import annotations

from functools import lru_cache

from orchestr8.api.network.reservations import host_reservations
from orchestr8.util.addresses import parse_address, parse_network
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.network import families


def single_routes(assignments: Assignments, service_cidrs: tuple[str, ...]) -> list[str]:
    """Return the cluster IPs outside ``service_cidrs`` as host prefixes, excluding node and master addresses."""
    held = (text for service in assignments.services() for text in service.spec.held_cluster_ips)
    outside = {address for text in held if (address := _address_if_outside(text, service_cidrs))}
    if not outside:
        return []
    reserved = host_reservations(assignments.settings(), assignments.nodes(), assignments.api_endpoints())
    return [families.host_prefix(each) for each in sorted(outside - reserved.nodes - reserved.masters)]


@lru_cache(16_384)
def _address_if_outside(text: str, service_cidrs: tuple[str, ...]) -> str:
    """Return the address in the kernel's notation, or "" if it is invalid or inside one of the CIDRs."""
    address = families.valid_address(text)
    return (
        "" if not address or any(parse_address(address) in parse_network(each) for each in service_cidrs) else address
    )
