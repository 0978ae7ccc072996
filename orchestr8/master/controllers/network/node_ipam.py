"""Allocate each node a subnet of the cluster's pod CIDR: a /24, plus a /64 in a dual-stack cluster.

A node keeps its subnet for life. A shared subnet would give two pods the same IP address, so the controller reads all
nodes' subnets first and allocates the missing ones in one transaction. A node that was partitioned when it was deleted
may still run pods with their old addresses, so previously used subnets are allocated last, least recently released
first. Existing nodes get their IPv6 subnet when the settings add an IPv6 CIDR.

Source: Kubernetes, node IPAM (spec.podCIDR, spec.podCIDRs).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network, IPv6Network, ip_network

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import NAME, ClusterSettings
from orchestr8.api.network.reservations import API_SERVICE, host_reservations
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.validation import syntax
from orchestr8.master.controllers import Moment
from orchestr8.master.state import cluster_settings
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, PlannedEvent, Update, UpdateStatus, Write
from orchestr8.store.view import Change, View
from orchestr8.util.addresses import parse_network

NODE_PREFIX = 24
NODE_PREFIX_V6 = 64
_RELEASED_HISTORY_MAX = 512  # only IPv6, which has plenty of unused subnets, can release more
_ALL = Key("Node", "", "")


def decide(view: View, key: Key, now: Moment, cluster_cidr: str) -> Plan:
    """Reconcile the subnets of all nodes; ``key`` is constant."""
    nodes, stored_settings = view.list(Node), view.get(ClusterSettings, "", NAME)
    taken = {cidr for node in nodes for cidr in node.spec.pod_ranges}
    cidr_v6 = cluster_settings.cluster_settings(view).spec.network.pod_cidr_v6
    used = stored_settings.status.pod_ranges if stored_settings is not None else ()
    hosts = host_subnets(view)
    free = (each for each in _unused_first(IPv4Network(cluster_cidr), NODE_PREFIX, used) if each not in hosts)
    is_mistyped = 0 < len(nodes_outside(nodes, cluster_cidr)) == sum(bool(node.spec.pod_ranges) for node in nodes)
    free_v6 = _unused_first(IPv6Network(cidr_v6), NODE_PREFIX_V6, used) if cidr_v6 else None
    writes: list[Write] = []
    events: list[PlannedEvent] = []
    for node in sorted(nodes, key=_age):
        ranges = node.spec.pod_ranges
        if not ranges and is_mistyped:
            message = f"cluster_cidr is {cluster_cidr}, which does not contain the other nodes' subnets: correct it"
            events.append(PlannedEvent(node, "Warning", "CIDRNotAvailable", message))
            continue
        if not ranges:
            if (cidr := next((each for each in free if each not in taken), None)) is None:
                message = (
                    f"no /{NODE_PREFIX} left in {cluster_cidr}: delete unused nodes or choose a larger cluster_cidr"
                )
                events.append(PlannedEvent(node, "Warning", "CIDRNotAvailable", message))
                continue
            ranges = (cidr,)
        if free_v6 is not None and not _has_v6(ranges):
            if (cidr := next((each for each in free_v6 if each not in taken), None)) is None:
                message = f"no /{NODE_PREFIX_V6} left in {cidr_v6}: delete unused nodes"
                events.append(PlannedEvent(node, "Warning", "CIDRNotAvailable", message))
            else:
                ranges = (*ranges, cidr)
        if ranges != node.spec.pod_ranges:
            spec = msgspec.structs.replace(node.spec, pod_cidr=ranges[0], pod_cidrs=ranges)
            writes.append(Update(msgspec.structs.replace(node, spec=spec)))
            taken.update(ranges)
    if stored_settings is not None and (now_used := _allocation_history(used, taken)) != used:
        status = msgspec.structs.replace(stored_settings.status, pod_ranges=now_used)
        writes.append(UpdateStatus(msgspec.structs.replace(stored_settings, status=status)))
    return Plan(tuple(writes), tuple(events))


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind == ClusterSettings.__name__:
        yield _ALL
    elif change.after is None:
        if change.key.kind == Node.__name__:
            yield _ALL
    elif isinstance(change.after.obj, Node):
        ranges = change.after.obj.spec.pod_ranges
        if not ranges or (cluster_settings.cluster_settings(view).spec.network.pod_cidr_v6 and not _has_v6(ranges)):
            yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def host_subnets(view: View) -> set[str]:
    """Return the IPv4 subnets that contain a host. A route to pods in one of them would disconnect that host.

    Nodes report their own addresses, so only the first of each type counts. Otherwise one could block the whole range.
    """
    hosts = set(
        host_reservations(cluster_settings.cluster_settings(view), (), view.get(EndpointSlice, *API_SERVICE)).masters
    )
    for node in view.list(Node):
        first = {each.type: each.address for each in reversed(node.status.addresses) if ":" not in each.address}
        hosts.update(first.get(each, "") for each in ("InternalIP", "ExternalIP"))
    addresses = (each for each in hosts if ":" not in each and not syntax.address(each))
    return {str(parse_network(f"{each}/{NODE_PREFIX}", strict=False)) for each in addresses}


def nodes_outside(nodes: Iterable[Node], cluster_cidr: str) -> list[Node]:
    """Return the nodes that have subnets, but none in ``cluster_cidr``."""
    network = parse_network(cluster_cidr)

    def is_inside(subnet: str) -> bool:
        return not syntax.network(subnet) and network.overlaps(parse_network(subnet, strict=False))

    return [node for node in nodes if node.spec.pod_ranges and not any(map(is_inside, node.spec.pod_ranges))]


def _unused_first(cidr: IPv4Network | IPv6Network, prefix: int, used: tuple[str, ...]) -> Iterator[str]:
    """Yield the subnets that were never used, then the used ones in the order of ``used``."""
    before = dict.fromkeys(used)
    yield from (text for each in cidr.subnets(new_prefix=prefix) if (text := str(each)) not in before)
    yield from (text for text in before if _is_node_subnet(text, cidr, prefix))


def _is_node_subnet(text: str, cidr: IPv4Network | IPv6Network, prefix: int) -> bool:
    network = ip_network(text)
    return network.prefixlen == prefix and network.version == cidr.version and network.subnet_of(cidr)  # type: ignore[arg-type]


def _allocation_history(used: tuple[str, ...], taken: set[str]) -> tuple[str, ...]:
    """Return the allocation history: released subnets in their existing order, then the subnets in use."""
    return (*[cidr for cidr in used if cidr not in taken][-_RELEASED_HISTORY_MAX:], *sorted(taken))


def _has_v6(ranges: tuple[str, ...]) -> bool:
    return any(":" in cidr for cidr in ranges)


def _age(node: Node) -> tuple[float, str]:
    return (node.metadata.created_seconds, node.metadata.name)
