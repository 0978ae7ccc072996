"""Detect why pod traffic cannot pass between sites that NAT separates. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestr8.api.cluster.network_settings import DEFAULT_WIREGUARD_PORT, WIREGUARD
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.network.sites import SITE_LABEL, Topology, silent_peers
from orchestr8.doctor.pairs import listed, set_network_command
from orchestr8.problems import CLUSTER, FAILURE, Problem


def site_problems(settings: ClusterSettings, nodes: Sequence[Node]) -> Iterator[Problem]:
    status = settings.status.network
    if not status.sites:
        return
    if not status.relay:
        sites = listed(sorted({each.site for each in status.sites}))
        yield Problem(
            reason="NoRelay",
            cause=f"NAT separates the sites {sites}, and no node has a public address to relay pod traffic",
            hurts=CLUSTER,
            remedy="join a worker that has a public address, or set worker.public_address on one; if the nodes do "
            f"share a network, give them the same {SITE_LABEL} label",
        )
    elif status.mode != WIREGUARD:
        yield Problem(
            reason="NatNeedsWireGuard",
            cause=f"no pod traffic passes between sites, because only WireGuard works across NAT: {status.message}",
            hurts=CLUSTER,
            remedy="install wireguard-tools and load the wireguard module on the nodes that lack them"
            if status.reason == "WireGuardMissing"
            else set_network_command('"overlay":"auto","encrypt":"preferred"'),
            severity=FAILURE,
        )
    else:
        yield from _closed_ports(settings, nodes)


def _closed_ports(settings: ClusterSettings, nodes: Sequence[Node]) -> Iterator[Problem]:
    """Yield a problem for each ready public node that other sites cannot reach."""
    sites = Topology(settings.status.network).sites
    port = settings.spec.network.wireguard_port or DEFAULT_WIREGUARD_PORT
    for name in (node.metadata.name for node in nodes if node.is_ready):
        address = sites[name].public_address if name in sites else ""
        if address and (sources := [node.metadata.name for node in nodes if name in silent_peers(node)]):
            yield Problem(
                reason="PublicNodeUnreachable",
                cause=f"WireGuard on node {name} does not answer {listed(sources)} at {address}",
                hurts=f"node {name}",
                remedy=f"open UDP ports {port} and {port + 1} in the firewalls of {name} and of its provider; if "
                f"{address} is not its public address, set worker.public_address there",
                severity=FAILURE,
            )
