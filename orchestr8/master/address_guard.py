"""Keep a master from calling into the cluster for a user: for a notification, or for a git source.

A master's request comes from inside: it would pass the hosts' firewalls and the network policies of other namespaces.
"""

from __future__ import annotations

import contextlib
import ipaddress
import socket
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
import trio

from orchestr8.addresses import Address, Network, is_of_one_host, parse_address, parse_network
from orchestr8.api.cluster.node import Node
from orchestr8.api.network.reservations import API_SERVICE
from orchestr8.api.network.service import EndpointSlice, Service
from orchestr8.store.view import View

_OF_A_HOST = "an address of one of the cluster's hosts"
# "This network", and the metadata services of clouds that are not link-local.
_SPECIAL = tuple(map(parse_network, ("0.0.0.0/8", "100.100.100.200/32", "fd00:ec2::254/128")))
_NAT64 = parse_network("64:ff9b::/96")


class AddressRefused(Exception):
    """Raised for a host that must not be called. Its text says what the host's address is."""


class AddressGuard(msgspec.Struct, frozen=True):
    """Holds the addresses of the cluster's hosts, and the ranges of its pods and Services."""

    hosts: frozenset[Address] = frozenset()
    ranges: tuple[Network, ...] = ()

    def refusal(self, address: Address) -> str:
        """Return what the address is if it must not be called, else ""."""
        address = _unwrapped(address)
        if not is_of_one_host(address) or any(address in each for each in _SPECIAL):
            return "a loopback, link-local or other special address"
        if address in self.hosts:
            return _OF_A_HOST
        return "an address of a pod or Service" if any(address in each for each in self.ranges) else ""


def cluster_guard(view: View, masters: Iterable[str], ranges: Iterable[str]) -> AddressGuard:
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
    return AddressGuard(frozenset(hosts), tuple(networks))


async def resolve(host: str, port: int, guard: AddressGuard | None) -> list[tuple[int, Any]]:
    """Return family and socket address of each address of a host. Raises AddressRefused, OSError and ValueError.

    Connect to one of these, never to the name: that may lead elsewhere the next time.
    """
    found = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    if guard is not None:
        for family, *_, place in found:
            if what := guard.refusal(parse_address(str(place[0]).partition("%")[0])) or _own_address(family, place):
                raise AddressRefused(what)
    return [(family, place) for family, *_, place in found]


def _own_address(family: int, place: Any) -> str:
    """Return a refusal for an address of this host that the cluster does not know, such as that of a second link.

    To connect a datagram socket sends nothing: the kernel only chooses the address that it would send from.
    """
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect(place)
        return _OF_A_HOST if probe.getsockname()[0] == probe.getpeername()[0] else ""
    return ""


def _of_services(view: View) -> Iterator[str]:
    """Yield the addresses of Services: any of them may lie outside of the range of the settings."""
    for service in view.list(Service):
        yield from service.spec.held_cluster_ips
        yield from service.spec.external_ips
        yield from (each.ip for each in service.status.load_balancer.ingress if each.ip)


def _unwrapped(address: Address) -> Address:
    """Return the IPv4 address that an IPv6 address stands for, else the address itself."""
    if isinstance(address, ipaddress.IPv4Address):
        return address
    if address in _NAT64:
        return ipaddress.IPv4Address(address.packed[-4:])
    return address.ipv4_mapped or address.sixtofour or address
