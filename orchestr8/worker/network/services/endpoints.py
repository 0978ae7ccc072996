"""Selects the endpoints of a Service port that receive traffic from this node. Pure.

Ready endpoints are used, or, if there are none, terminating endpoints that are still serving. Topology hints narrow the
ready endpoints to this node or its zone. If no hint matches or any endpoint lacks one, all are used, so a preference
never drops traffic. Users can write these objects, so invalid addresses and ports are skipped; otherwise the kernel
would reject the whole ruleset.

Sources: Kubernetes' EndpointSlice page, "Topology Aware Routing", "Virtual IPs and Service Proxies".
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache

import msgspec

from orchestr8.api.network import service as api
from orchestr8.api.network.reservations import HostReservations
from orchestr8.util.addresses import is_routable_unicast, parse_address
from orchestr8.worker.network.base import Backend

_ADDRESS_CACHE_SIZE = 16_384  # cache size; each address is checked once per port of its Service


class LocalNode(msgspec.Struct, frozen=True, kw_only=True):
    """The node that the rules are for. ``zone`` is "" if unknown. No Service may claim anything in ``reserved``."""

    node_name: str
    zone: str = ""
    reserved: HostReservations = HostReservations()


Endpoints = list[tuple[Backend, api.Endpoint]]


EndpointsByPort = dict[tuple[str, str, str], list[tuple[int, api.EndpointSlice]]]


def endpoints_by_port(slices: Iterable[api.EndpointSlice]) -> EndpointsByPort:
    """Return (target port, slice) pairs, keyed by port name, protocol and IP family."""
    by_port: EndpointsByPort = {}
    for part in slices:
        for port in part.ports:
            if port.port is not None and is_port(port.port):
                key = (port.name or "", port.protocol or "TCP", part.address_type)
                by_port.setdefault(key, []).append((int(port.port), part))
    return by_port


def port_endpoints(offered: EndpointsByPort, port: api.ServicePort, family: str) -> Endpoints:
    """Return every endpoint of the port, regardless of its conditions."""
    return [
        (Backend(address, number), endpoint)
        for number, part in offered.get((port.name or "", port.protocol or "TCP", family), ())
        for endpoint in part.endpoints
        for address in endpoint.addresses[:1]
        if is_unicast(address, family)
    ]


def selected_backends(endpoints: Endpoints, node: LocalNode) -> tuple[Backend, ...]:
    """Return the backends, on any node, that receive this node's traffic."""
    ready = [(backend, endpoint) for backend, endpoint in endpoints if endpoint.is_ready]
    if not ready:
        return _backends((backend, each) for backend, each in endpoints if _is_serving_while_terminating(each))
    return _backends(_preferred(ready, node))


def backends_on_node(endpoints: Endpoints, node: LocalNode) -> tuple[Backend, ...]:
    """Return the backends on this node.

    Terminating backends are used if no local backend is ready, even if remote ones are.
    """
    on_node = [(backend, endpoint) for backend, endpoint in endpoints if endpoint.node_name == node.node_name]
    return selected_backends([(backend, msgspec.structs.replace(each, hints=None)) for backend, each in on_node], node)


def all_ports_backends(
    slices: Iterable[api.EndpointSlice], family: str, node: LocalNode
) -> tuple[tuple[Backend, ...], tuple[Backend, ...]]:
    """Return the backends of a Service that forwards all ports, and those among them that are on this node.

    If the Service publishes pods that are not ready, healthy pods are preferred, and terminating pods come last.
    """
    endpoints = [
        (Backend(address, 0), endpoint)
        for part in slices
        for endpoint in part.endpoints
        for address in endpoint.addresses[:1]
        if endpoint.is_ready and is_unicast(address, family)
    ]

    def rank(endpoint: api.Endpoint) -> tuple[bool, bool]:
        return bool(endpoint.conditions.terminating), endpoint.conditions.serving is False

    best = min((rank(endpoint) for _, endpoint in endpoints), default=None)
    chosen = [(backend, endpoint) for backend, endpoint in endpoints if rank(endpoint) == best]
    return _backends(chosen), _backends(pair for pair in chosen if pair[1].node_name == node.node_name)


def count_local_ready(slices: Iterable[api.EndpointSlice], node: LocalNode) -> int:
    """Count the Service's ready pods on this node. External load balancers use it to route new connections."""
    return len(
        {
            endpoint.target_ref.uid
            if endpoint.target_ref is not None and endpoint.target_ref.uid
            else endpoint.addresses
            for part in slices
            for endpoint in part.endpoints
            if endpoint.node_name == node.node_name and endpoint.is_ready
        }
    )


def is_port(number: int) -> bool:
    return 1 <= number <= 65535


@lru_cache(_ADDRESS_CACHE_SIZE)
def is_unicast(text: str, family: str) -> bool:
    """Return whether ``text`` is a unicast host address of this family, in the kernel's notation."""
    try:
        address = parse_address(text)
    except ValueError:
        return False
    if f"IPv{address.version}" != family or str(address) != text:
        return False
    return is_routable_unicast(address) and text != "255.255.255.255"


def _preferred(ready: Endpoints, node: LocalNode) -> Endpoints:
    """Return the endpoints for this node, else those for its zone, else all."""
    hints = [endpoint.hints for _, endpoint in ready]
    for_node = [pair for pair in ready if pair[1].hints and _has_name(pair[1].hints.for_nodes, node.node_name)]
    if for_node and all(each is not None and each.for_nodes for each in hints):
        return for_node
    for_zone = [pair for pair in ready if pair[1].hints and _has_name(pair[1].hints.for_zones, node.zone)]
    if for_zone and all(each is not None and each.for_zones for each in hints):
        return for_zone
    return ready


def _has_name(hints: Iterable[api.ForNode | api.ForZone], name: str) -> bool:
    return any(hint.name == name for hint in hints)


def _backends(pairs: Iterable[tuple[Backend, api.Endpoint]]) -> tuple[Backend, ...]:
    return tuple(sorted({backend for backend, _ in pairs}))


def _is_serving_while_terminating(endpoint: api.Endpoint) -> bool:
    conditions = endpoint.conditions
    return conditions is not None and bool(conditions.serving) and bool(conditions.terminating)
