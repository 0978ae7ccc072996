"""The ranges that Service addresses are allocated from: the configured ones, plus added ServiceCIDRs. Pure.

Whether an added range is usable is computed from the state, not read from its condition. A Service can therefore be
created immediately after its range, and a user-written status cannot enable a range that would harm the cluster.

Source: Kubernetes, "Extend Service IP Ranges".
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.network.ip_addresses import ServiceCIDR
from orchestr8.api.network.reservations import API_SERVICE, host_reservations
from orchestr8.api.network.service import EndpointSlice
from orchestr8.master.state import cluster_settings
from orchestr8.store.view import View
from orchestr8.util.addresses import Address, Network, parse_network

DEFAULT_RANGE = "kubernetes"  # the ServiceCIDR that reflects the configured ranges
Networks = Mapping[str, Network]  # by family
_SPECIAL = (
    *("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/4"),
    *("::/127", "::ffff:0:0/96", "fe80::/10", "ff00::/8"),
)


class Obstacle(msgspec.Struct, frozen=True):
    """The reason why a ServiceCIDR is not usable, as reported in its Ready condition."""

    reason: str
    message: str


TERMINATING = Obstacle(
    "Terminating",
    "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR",
)


class ServiceRanges(msgspec.Struct, frozen=True):
    """The configured ranges.

    ``networks`` is keyed by IP family. ``first_port`` and ``last_port`` are inclusive. ``cluster_cidr`` is the pod
    CIDR.
    """

    networks: Networks
    first_port: int
    last_port: int
    cluster_cidr: str

    @classmethod
    def parse(cls, service_cidr: str, node_port_range: str, cluster_cidr: str) -> ServiceRanges:
        """Parse settings such as ``10.96.0.0/16`` and ``30000-32767``. Raises ValueError."""
        first, _, last = node_port_range.partition("-")
        return cls({"IPv4": IPv4Network(service_cidr)}, int(first), int(last), cluster_cidr)

    def with_ipv6(self, service_cidr: str | None) -> ServiceRanges:
        """Add the IPv6 range of ClusterSettings, if there is one."""
        if not service_cidr:
            return self
        return msgspec.structs.replace(self, networks={**self.networks, "IPv6": IPv6Network(service_cidr)})

    def open_networks(self, view: View, family: str) -> Iterator[Network]:
        """Yield the usable networks of a family. Added ranges come last and are evaluated lazily."""
        own = self.networks[family]
        yield own
        for added in added_ranges(view):
            if self.obstacle(view, added) is None:
                yield from (each for each in networks_of(added) if each.version == own.version)

    def obstacle(self, view: View, added: ServiceCIDR) -> Obstacle | None:
        """Return why an added range is not usable, or None if it is."""
        if added.metadata.deletion_timestamp is not None:
            return TERMINATING
        networks = networks_of(added)
        for text, description in self._reserved_ranges(view):
            taken = parse_network(text, strict=False)
            for network in networks:
                if network.version == taken.version and network.overlaps(taken):
                    return Obstacle("Overlapping", f"{network} overlaps {text}, {description}: choose another range")
        return None

    def _reserved_ranges(self, view: View) -> Iterator[tuple[str, str]]:
        """Yield each address or CIDR that Services must not use, with a description."""
        cluster = cluster_settings.cluster_settings(view)
        hosts = host_reservations(cluster, view.list(Node), view.get(EndpointSlice, *API_SERVICE))
        yield from ((each, "a special-purpose range") for each in _SPECIAL)
        yield from ((each, "the pod CIDR") for each in (self.cluster_cidr, cluster.spec.network.pod_cidr_v6) if each)
        yield from ((each, "the address of a node") for each in sorted(hosts.nodes) if each)
        yield from ((each, "the address of a master") for each in sorted(hosts.masters))


def added_ranges(view: View) -> list[ServiceCIDR]:
    return [each for each in view.list(ServiceCIDR) if each.metadata.name != DEFAULT_RANGE]


def networks_of(added: ServiceCIDR) -> list[Network]:
    return [parse_network(each, strict=False) for each in added.spec.cidrs]


def contains_usable_address(network: Network, address: Address) -> bool:
    """Return whether a Service may have this address of the network: any but the first and the last."""
    return address in network and address not in (network.network_address, network.broadcast_address)
