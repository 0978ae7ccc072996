"""The ports and addresses reserved for hosts and masters, which no Service or pod may use. Pure.

Redirecting them would cut nodes off from their masters, or administrators from their hosts. The API rejects objects
that claim them, and each node also omits them from its rules, regardless of what the stored objects say.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from orchestr8.api.cluster.network_settings import DEFAULT_VXLAN_PORT, DEFAULT_WIREGUARD_PORT
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.security_settings import HARDENED
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.network.service import EndpointSlice
from orchestr8.util.addresses import canonical_address, parse_address, parse_network

API_SERVICE = ("default", "kubernetes")  # namespace and name; the EndpointSlice of this name lists the masters
_SSH, _API, _RPC = 22, 6443, 7443
_EVERYWHERE = ("0.0.0.0/0", "::/0")


class HostReservations(msgspec.Struct, frozen=True, kw_only=True):
    """The ports and addresses reserved for hosts and masters.

    ``ports`` holds the protocol and number of the ports reserved on every host. ``nodes`` and ``masters`` hold
    addresses; a host that is both counts as a node, and its name is in ``master_nodes``. ``external_ranges`` are the
    CIDRs allowed in ``spec.externalIPs``. The API's floating address counts as a master's.

    The ``*_problem`` methods return why a port or address is rejected, or "" if it is allowed.
    """

    ports: frozenset[tuple[str, int]] = frozenset({("TCP", _SSH), ("TCP", _API), ("TCP", _RPC)})
    nodes: frozenset[str] = frozenset()
    masters: frozenset[str] = frozenset()
    master_nodes: frozenset[str] = frozenset()
    external_ranges: tuple[str, ...] = ()

    def port_problem(self, protocol: str, port: int) -> str:
        """Check a node port: a hostPort, a nodePort, or a load balancer's port on the nodes' addresses."""
        if (protocol, port) not in self.ports:
            return ""
        return f"port {port}/{protocol} is reserved on nodes (for SSH, the masters or the overlay network)"

    def endpoint_problem(self, address: str, protocol: str, port: int) -> str:
        """Check an external address and port of a Service."""
        if why := self.address_problem(address):
            return why
        return self.port_problem(protocol, port) if canonical_address(address) in self.nodes else ""

    def address_problem(self, address: str) -> str:
        """Check an external address of a Service, regardless of the port."""
        if why := special_purpose_problem(address):
            return f"{address} {why}"
        return f"{address} is the address of a master" if canonical_address(address) in self.masters else ""

    def external_ip_problem(self, address: str) -> str:
        """Check an entry of ``spec.externalIPs`` against the ranges that the operator allows."""
        try:
            if any(parse_address(address) in parse_network(each) for each in self.external_ranges):
                return ""
        except ValueError:
            pass
        return (
            f"{address} is not in any range that this cluster allows; an administrator can add one to "
            "spec.network.externalIPRanges with: orchestr8 edit clustersettings cluster"
        )

    def is_assigned_to_services(self, address: str) -> bool:
        """Return whether an operator set the address aside for ``spec.externalIPs``, rather than allowing any."""
        ranges = (parse_network(each) for each in self.external_ranges)
        return bool(canonical_address(address)) and any(
            each.prefixlen and parse_address(address) in each for each in ranges
        )

    def is_host(self, address: str) -> bool:
        return canonical_address(address) in self.nodes | self.masters


def host_reservations(
    settings: ClusterSettings,
    nodes: Iterable[Node],
    api: EndpointSlice | None,
    masters: Iterable[str] = (),
    own_ports: Iterable[int] = (),
) -> HostReservations:
    """Return the ports and addresses that the cluster reserves for its hosts.

    ``api`` is the EndpointSlice of ``API_SERVICE``. ``masters`` are additional master addresses; host names are
    ignored. ``own_ports`` are additional TCP ports of this host or of the masters.
    """
    network = settings.spec.network
    is_hardened = settings.spec.security.defaults == HARDENED
    wireguard = network.wireguard_port or DEFAULT_WIREGUARD_PORT
    overlay = {("UDP", port) for port in (network.vxlan_port or DEFAULT_VXLAN_PORT, wireguard, wireguard + 1)}
    served = {port.number for port in (api.ports if api is not None else ()) if port.number}
    endpoints = api.endpoints if api is not None else ()
    hosts = {canonical_address(host) for host in (*masters, *(ip for each in endpoints for ip in each.addresses))}
    addresses = {node.metadata.name: _node_addresses(node) for node in nodes}
    own = frozenset[str]().union(*addresses.values())
    return HostReservations(
        ports=HostReservations().ports | overlay | {("TCP", port) for port in (*served, *own_ports)},
        nodes=own,
        masters=frozenset({*hosts, settings.spec.api.address} - own - {""}),
        master_nodes=frozenset(name for name, each in addresses.items() if (each & hosts) - {""}),
        external_ranges=network.external_ip_ranges or (() if is_hardened else _EVERYWHERE),
    )


def special_purpose_problem(address: str) -> str:
    """Return why the address cannot belong to a single host, in Kubernetes' wording, or ""."""
    try:
        parsed = parse_address(address)
    except ValueError:
        return ""
    v6 = parsed.version == 6
    if parsed.is_unspecified:
        return f"may not be unspecified ({parsed})"
    if parsed.is_loopback:
        return "may not be in the loopback range (127.0.0.0/8, ::1/128)"
    if parsed.is_link_local:
        return "may not be in the link-local range (169.254.0.0/16, fe80::/10)"
    link_multicast = parse_network("ff02::/16" if v6 else "224.0.0.0/24")
    return "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)" if parsed in link_multicast else ""


def _node_addresses(node: Node) -> set[str]:
    """Include the node's public address, at which a master on the same host may be registered."""
    return {
        canonical_address(each.address) for each in node.status.addresses if each.type in ("InternalIP", "ExternalIP")
    }
