"""Nodes in several sites, as the masters store them."""

from __future__ import annotations

from orchestr8.api.cluster.network_settings import NetworkSettings, NetworkStatus, NodeOverlay
from orchestr8.api.cluster.node import Node, NodeAddress, NodeCondition, NodeStatus
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.sites import NAT_ANNOTATION, NO_NAT, SITE_LABEL
from orchestr8.master.controllers.network.overlay_mode import network_status


def site_node(
    name: str,
    ip: str,
    nat: str = NO_NAT,
    *,
    public: str = "",
    site: str = "",
    ready: bool = True,
    silent: tuple[str, ...] = (),
) -> Node:
    """Return a node with WireGuard. An empty ``nat`` stands for a node whose worker has never registered."""
    addresses = {"InternalIP": ip, "ExternalIP": public}
    return Node(
        metadata=ObjectMeta(
            name=name, labels={SITE_LABEL: site} if site else {}, annotations={NAT_ANNOTATION: nat} if nat else {}
        ),
        status=NodeStatus(
            addresses=tuple(NodeAddress(type=kind, address=each) for kind, each in addresses.items() if each),
            conditions=(NodeCondition(type="Ready", status=str(ready)),),
            overlay=NodeOverlay(wireguard=True, silent_peers=silent),
        ),
    )


def status_of(*nodes: Node, relay: str | None = None) -> NetworkStatus:
    return network_status(NetworkSettings(), NetworkStatus(relay=relay), nodes)


RENTED = site_node("rented", "172.16.0.5", public="203.0.113.7")
HOME_A, HOME_B = site_node("a", "192.168.1.10", "198.51.100.1"), site_node("b", "192.168.1.10", "198.51.100.2")
