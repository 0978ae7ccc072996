"""Say which addresses a master must not call for a namespace. Pure.

A master's request comes from inside: it would pass the hosts' firewalls and the network policies of other namespaces.
"""

from __future__ import annotations

import contextlib
import ipaddress
from collections.abc import Iterable, Iterator

import msgspec

from orchestr8.addresses import Address, Network, is_of_one_host, parse_address, parse_network
from orchestr8.api.cluster.node import Node
from orchestr8.api.network.reservations import API_SERVICE
from orchestr8.api.network.service import EndpointSlice, Service
from orchestr8.store.view import View

OF_A_HOST = "an address of one of the cluster's hosts"
# "This network", and the metadata services of clouds that are not link-local.
_SPECIAL = tuple(map(parse_network, ("0.0.0.0/8", "100.100.100.200/32", "fd00:ec2::254/128")))
_NAT64 = parse_network("64:ff9b::/96")


class Guard(msgspec.Struct, frozen=True):
    """Holds the addresses of the cluster's hosts, and the ranges of its pods and Services."""

    hosts: frozenset[Address] = frozenset()
    ranges: tuple[Network, ...] = ()

    def refusal(self, address: Address) -> str:
        """Return what the address is if it must not be called, else ""."""
        address = _unwrapped(address)
        if not is_of_one_host(address) or any(address in each for each in _SPECIAL):
            return "a loopback, link-local or other special address"
        if address in self.hosts:
            return OF_A_HOST
        return "an address of a pod or Service" if any(address in each for each in self.ranges) else ""


def cluster_guard(view: View, masters: Iterable[str], ranges: Iterable[str]) -> Guard:
    """Return the guard. ``masters``: their hosts, of which names are ignored. ``ranges``: of pods and Services."""
    nodes, api = view.list(Node), view.get(EndpointSlice, *API_SERVICE)
    of_nodes = (each.address for node in nodes for each in node.status.addresses)
    of_api = (address for each in (api.endpoints if api is not None else ()) for address in each.addresses)
    hosts, networks = set(), set()
    for text in (*masters, *of_nodes, *of_api):
        with contextlib.suppress(ValueError):
            hosts.add(parse_address(text))
    for text in (*ranges, *(each for node in nodes for each in node.spec.pod_cidrs), *_of_services(view)):
        with contextlib.suppress(ValueError):
            networks.add(parse_network(text, strict=False))
    return Guard(frozenset(hosts), tuple(networks))


def refusal_text(what: str) -> str:
    return f"url: it leads to {what}, which only a channel of the whole cluster may call"


def _of_services(view: View) -> Iterator[str]:
    """Yield the addresses of Services that lie outside of their IPv4 range."""
    for service in view.list(Service):
        yield from (each for each in service.spec.cluster_ips if ":" in each)
        yield from service.spec.external_ips
        yield from (each.ip for each in service.status.load_balancer.ingress if each.ip)


def _unwrapped(address: Address) -> Address:
    """Return the IPv4 address that an IPv6 address stands for, else the address itself."""
    if isinstance(address, ipaddress.IPv4Address):
        return address
    if address in _NAT64:
        return ipaddress.IPv4Address(address.packed[-4:])
    return address.ipv4_mapped or address.sixtofour or address
