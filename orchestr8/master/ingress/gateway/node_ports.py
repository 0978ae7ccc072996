"""Serve the oldest Gateway on the nodes' own ports, alongside Ingress, when there is no address pool.

Each host is served either by Ingress or by the Gateway, whichever its owner used first, with that side's certificates.
A host therefore moves to the Gateway when its Ingress is deleted, and neither side can take over the other's hosts or
paths.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from orchestr8.master.ingress.classic import summaries
from orchestr8.master.ingress.gateway.addresses import NO_PROXY, GatewayPlacement, requested_gateway_addresses
from orchestr8.master.ingress.gateway.conditions import Fault
from orchestr8.master.ingress.gateway.hosts import hosts, survey
from orchestr8.master.ingress.gateway.isolation import isolated
from orchestr8.master.ingress.gateway.listeners import covering
from orchestr8.master.ingress.gateway.survey import Survey, SurveyedGateway
from orchestr8.master.ingress.proxy.pods import node_proxies
from orchestr8.master.ingress.routes.model import Listener
from orchestr8.master.state import cluster_settings
from orchestr8.store.view import View

_POOLS = "spec.loadBalancer.pools in ClusterSettings"


def merge_listeners(view: View, ingress_listeners: Sequence[Listener]) -> Sequence[Listener]:
    """Merge the Ingress and Gateway listeners for the node proxies. For each port and host, the first wins."""
    gateway = survey(view).shared
    if gateway is None:
        return ingress_listeners
    owners = hosts(view)
    ingress_hosts, served = owners.of_ingresses.keys() - owners.won.keys(), list(gateway.served())
    ready_port = node_proxies(cluster_settings.cluster_settings(view).spec.ingress).ready_port
    merged = [
        *(each for each in ingress_listeners if each.host.name in ingress_hosts),
        *(each for each in served if each.host.name not in ingress_hosts),
        *_shadowed_listeners(served, ingress_hosts),
    ]
    names = [each for each in owners.of_gateway(gateway) if each not in ingress_hosts]
    return [*isolated(merged, names, gateway.resource.namespace, owners.ownership), Listener(port=ready_port)]


def _shadowed_listeners(served: Sequence[Listener], ingress_hosts: Collection[str]) -> Iterator[Listener]:
    """Yield a dedicated listener for each route host that a wider Ingress host would otherwise shadow."""
    named = {(each.port, each.host.name) for each in served}
    for listener in served if ingress_hosts else ():
        by_host = {each.host.name: each for each in listener.virtual_hosts}
        for name, virtual in by_host.items():
            wider = covering(name)
            *between, own = wider[: wider.index(listener.host.name) + 1]
            is_owned = name not in ingress_hosts and not any((listener.port, each) in named for each in between)
            if is_owned and any(each in ingress_hosts for each in (*between, own)):
                tried = tuple(by_host[each] for each in wider if each in by_host)
                yield replace(listener, host=virtual.host, virtual_hosts=tried)


def taken_from_ingresses(view: View) -> dict[str, tuple[str, ...]]:
    """Return, for each Ingress (namespace/name), messages about the hosts that it lost to the Gateway."""
    won = hosts(view).won
    taken = {
        each.name: tuple(
            f"{host or 'any host'} belongs to {won[host].subject}, which is older"
            for host in each.claimed
            if host in won
        )
        for each in (summaries.served(view) if won else ())
    }
    return {name: texts for name, texts in taken.items() if texts}


def placements(
    found: Survey, first: SurveyedGateway, addresses: tuple[str, ...], fault: Fault | None
) -> dict[SurveyedGateway, GatewayPlacement]:
    """Return each Gateway's placement.

    ``addresses`` are those of the serving nodes. ``fault`` explains why configuration changes are not being applied.
    """
    others = Fault(
        "AddressNotAssigned", f"the older {first.resource} uses the nodes' ports: to serve more Gateways, set {_POOLS}"
    )
    requested = requested_gateway_addresses(first.resource.spec)
    if isinstance(requested, Fault):
        fault = requested
    elif not addresses:
        fault = NO_PROXY
    elif missing := [each for each in requested if each not in addresses]:
        fault = Fault(
            "AddressNotUsable", f"{missing[0]} is not the address of a serving node: to use it, add it to {_POOLS}"
        )
    return {**dict.fromkeys(found.gateways, GatewayPlacement(fault=others)), first: GatewayPlacement(addresses, fault)}
