"""Say which ranges the addresses of Services come from: those of the settings, and those that ServiceCIDRs add. Pure.

Whether an added range may be used is decided from the state, not read from its condition: so a Service may be created
right after its range, and no status that somebody writes opens a range that would harm the cluster.

Source: Kubernetes, "Extend Service IP Ranges".
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network

import msgspec

from orchestr8.addresses import Address, Network, parse_network
from orchestr8.api.cluster.node import Node
from orchestr8.api.network.ip_addresses import ServiceCIDR
from orchestr8.api.network.reservations import API_SERVICE, host_reservations
from orchestr8.api.network.service import EndpointSlice
from orchestr8.master import settings
from orchestr8.master.pod_admission import has_previous_version
from orchestr8.store.view import View

DEFAULT_RANGE = "kubernetes"  # the ServiceCIDR that shows the ranges of the settings
Networks = Mapping[str, Network]  # by family
_SPECIAL = (
    *("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/4"),
    *("::/127", "::ffff:0:0/96", "fe80::/10", "ff00::/8"),
)


class Obstacle(msgspec.Struct, frozen=True):
    """Says why a ServiceCIDR gives no addresses, in the words of its condition Ready."""

    reason: str
    message: str


TERMINATING = Obstacle(
    "Terminating",
    "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR",
)
_OLDER_HOST = Obstacle(
    "UpgradePending", "a host runs version 0.1.0, which knows only the range of the settings: upgrade all hosts"
)


class ServiceRanges(msgspec.Struct, frozen=True):
    """Holds the ranges of the settings.

    ``networks``: by family. ``first_port`` and ``last_port`` are both part of the range. ``cluster_cidr``: of pods.
    """

    networks: Networks
    first_port: int
    last_port: int
    cluster_cidr: str

    @classmethod
    def parse(cls, service_cidr: str, node_port_range: str, cluster_cidr: str) -> ServiceRanges:
        """Parse the settings' text: ``10.96.0.0/16`` and ``30000-32767``. Raises ValueError."""
        first, _, last = node_port_range.partition("-")
        return cls({"IPv4": IPv4Network(service_cidr)}, int(first), int(last), cluster_cidr)

    def with_ipv6(self, service_cidr: str | None) -> ServiceRanges:
        """Add the IPv6 range of ClusterSettings, if there is one."""
        if not service_cidr:
            return self
        return msgspec.structs.replace(self, networks={**self.networks, "IPv6": IPv6Network(service_cidr)})

    def open_networks(self, view: View, family: str) -> Iterator[Network]:
        """Yield the networks of a family that give addresses. Added ones come last, and cost nothing until then."""
        own = self.networks[family]
        yield own
        for added in added_ranges(view):
            if self.obstacle(view, added) is None:
                yield from (each for each in networks_of(added) if each.version == own.version)

    def obstacle(self, view: View, added: ServiceCIDR) -> Obstacle | None:
        """Return why an added range gives no addresses, or None if it does."""
        if added.metadata.deletion_timestamp is not None:
            return TERMINATING
        networks = networks_of(added)
        for text, what in self._taken(view):
            taken = parse_network(text, strict=False)
            for network in networks:
                if network.version == taken.version and network.overlaps(taken):
                    return Obstacle("Overlapping", f"{network} overlaps {text}, {what}: choose another range")
        return _OLDER_HOST if has_previous_version(view) else None

    def _taken(self, view: View) -> Iterator[tuple[str, str]]:
        """Yield each address or network that no Service may have, and what it is."""
        wanted = settings.cluster_settings(view)
        hosts = host_reservations(wanted, view.list(Node), view.get(EndpointSlice, *API_SERVICE))
        yield from ((each, "which is for special purposes") for each in _SPECIAL)
        yield from (
            (each, "the range of pods") for each in (self.cluster_cidr, wanted.spec.network.pod_cidr_v6) if each
        )
        yield from ((each, "the address of a node") for each in sorted(hosts.nodes) if each)
        yield from ((each, "the address of a master") for each in sorted(hosts.masters))


def added_ranges(view: View) -> list[ServiceCIDR]:
    return [each for each in view.list(ServiceCIDR) if each.metadata.name != DEFAULT_RANGE]


def networks_of(added: ServiceCIDR) -> list[Network]:
    return [parse_network(each, strict=False) for each in added.spec.cidrs]


def offers(network: Network, address: Address) -> bool:
    """Return whether a Service may have this address of the network: any but the first and the last."""
    return address in network and address not in (network.network_address, network.broadcast_address)
