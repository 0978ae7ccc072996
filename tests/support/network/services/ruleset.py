"""A helper that builds the nftables Service table of a sample node."""

from __future__ import annotations

from orchestr8.worker.network.base import NodeRoute, ProxyPort
from orchestr8.worker.network.nft_table import NftTable
from orchestr8.worker.network.services.ruleset import LocalAddresses, port_rules, service_table

PLACE = LocalAddresses(node_ip="10.77.0.11", pod_cidr="10.70.1.0/24")
ROUTES = (NodeRoute(node="w2", node_ips=("10.77.0.12",), pod_cidrs=("10.70.2.0/24",)),)


def made(
    ports: tuple[ProxyPort, ...], local: LocalAddresses = PLACE, routes: tuple[NodeRoute, ...] = ROUTES
) -> NftTable:
    return service_table(port_rules(ports, local, {}), local, routes)
