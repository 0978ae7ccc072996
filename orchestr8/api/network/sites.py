"""Groups nodes into sites and chooses the path between two nodes when NAT separates them. Pure.

A site is a set of nodes that reach each other at their own addresses, such as the hosts behind one home router. The
overlay controller publishes the sites and the relay in ``ClusterSettings.status.network``. Nodes and the command line
derive the paths from that status, so both ends of a path agree on it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from orchestr8.api.cluster.network_settings import NetworkStatus, NodeSite
from orchestr8.api.cluster.node import Node
from orchestr8.util.addresses import is_private, parse_address, unicast_address

SITE_LABEL = "orchestr8.io/site"
# Masters set this at every registration, to the node's outside address or to NO_NAT.
NAT_ANNOTATION = "orchestr8.io/nat"
NO_NAT = "none"
_MAIN_SITE = "main"  # the nodes that reach the masters without NAT
_HOST_BITS = {4: 8, 6: 64}  # of a typical segment

# local: at the nodes' own addresses. direct: at a public address. unrelayed: a relay is needed, but there is none.
PathKind = Literal["local", "direct", "relayed", "unrelayed"]


def nat_address(node: Node) -> str:
    """Return the address that NAT gives the node's connection to the masters, or "" if there is no NAT."""
    return unicast_address(node.metadata.annotations.get(NAT_ANNOTATION, ""))


def external_address(node: Node) -> str:
    """Return the node's ``--public-address``, or ""."""
    return unicast_address(next((each.address for each in node.status.addresses if each.type == "ExternalIP"), ""))


def site_of(node: Node) -> str:
    return node.metadata.labels.get(SITE_LABEL) or _outside_address(node) or _MAIN_SITE


def is_remote(node: Node) -> bool:
    """Return whether the node's whole site can lose its connection to the masters while its hosts keep running."""
    return bool(nat_address(node)) or (node.metadata.labels.get(SITE_LABEL) or _MAIN_SITE) != _MAIN_SITE


def node_sites(nodes: Sequence[Node]) -> tuple[NodeSite, ...]:
    """Return the site of each node that supports sites, or nothing if NAT separates no two nodes."""
    located = [node for node in nodes if NAT_ANNOTATION in node.metadata.annotations]
    if not any(map(_outside_address, located)) or len(set(map(site_of, located))) < 2:
        return ()
    public = {
        node.metadata.name: external_address(node) or ("" if nat_address(node) else _own_address(node))
        for node in located
    }
    # A private address serves other sites only if the whole cluster is inside one private network.
    spans_internet = any(each and not is_private(each) for each in (*public.values(), *map(nat_address, located)))
    sites = []
    for node in sorted(located, key=lambda node: node.metadata.name):
        address = public[node.metadata.name]
        if spans_internet and is_private(address) and not external_address(node):
            address = ""
        nat = bool(_outside_address(node))
        sites.append(NodeSite(node=node.metadata.name, site=site_of(node), nat=nat, public_address=address))
    return tuple(sites)


class Topology:
    """The paths between nodes, according to the published network status."""

    def __init__(self, status: NetworkStatus) -> None:
        self.sites = {each.node: each for each in status.sites}
        self.relay = status.relay or ""

    def path(self, source: str, target: str) -> PathKind:
        """Return the kind of path between two nodes. It is the same in both directions."""
        a, b = self.sites.get(source), self.sites.get(target)
        if a is None or b is None or a.site == b.site or not (a.nat or b.nat):
            return "local"
        if a.public_address or b.public_address:
            return "direct"
        return "relayed" if self.relay else "unrelayed"


def silent_peers(node: Node) -> tuple[str, ...]:
    """Return the nodes of other sites that did not answer this node's last probe, if its report is current."""
    return node.status.overlay.silent_peers if node.is_ready and node.status.overlay is not None else ()


def nodes_at_address(address: str, nodes: Sequence[Node], current: str) -> frozenset[str]:
    """Return the names of the ``nodes`` in the one site where a floating address can be announced.

    That is the site whose own addresses are closest to it. If sites with equal ranges tie, the ``current`` announcer's
    site wins. Without one the result is empty, because a guess could take the address of a stranger's device.
    """
    sites = {site_of(node) for node in nodes}
    if len(sites) > 1:
        distances = [(_distance(address, node), site_of(node)) for node in nodes]
        shortest, _ = min(distances)
        sites = {site for distance, site in distances if distance == shortest}
    if len(sites) > 1:
        sites &= {site_of(node) for node in nodes if node.metadata.name == current}
    return frozenset(node.metadata.name for node in nodes if site_of(node) in sites)


def _distance(address: str, node: Node) -> int:
    """Return the host bits of the smallest segment that would contain both the address and the node."""
    ip = parse_address(address)
    own = [parse_address(each) for each in node.internal_addresses if unicast_address(each)]
    bits = ((int(ip) ^ int(each)).bit_length() for each in own if each.version == ip.version)
    return max(_HOST_BITS[ip.version], min(bits, default=ip.max_prefixlen))


def _own_address(node: Node) -> str:
    return unicast_address(next(iter(node.internal_addresses), ""))


def _outside_address(node: Node) -> str:
    """Return the address that other sites see instead of the node's own, or "" if they see its own."""
    address = external_address(node) or nat_address(node)
    return "" if address in node.internal_addresses else address
