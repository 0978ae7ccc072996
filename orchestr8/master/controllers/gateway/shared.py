"""Serve the oldest Gateway on the nodes' own ports, beside Ingress, where there is no pool of addresses.

Each host is served by one side alone, with that side's certificates: by the one that named it first. So a host moves
to the Gateway when its Ingress is deleted, and neither side can take a host or a path from the other.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from orchestr8.master import settings
from orchestr8.master.controllers.gateway.addresses import NO_PROXY, GatewayPlacement, wished_addresses
from orchestr8.master.controllers.gateway.conditions import Fault
from orchestr8.master.controllers.gateway.hosts import hosts
from orchestr8.master.controllers.gateway.listeners import covering
from orchestr8.master.controllers.gateway.survey import Survey, SurveyedGateway, survey
from orchestr8.master.controllers.ingress import routing
from orchestr8.master.controllers.ingress.certificates import named_hosts
from orchestr8.master.controllers.proxy.pods import node_proxies
from orchestr8.master.controllers.routes.model import Listener
from orchestr8.store.view import View

_POOLS = "spec.loadBalancer.pools of the ClusterSettings"


def beside(view: View, of_ingresses: Sequence[Listener]) -> Sequence[Listener]:
    """Return all listeners of the nodes' proxies. Of two for one port and host the first counts."""
    gateway = survey(view).shared
    if gateway is None:
        return of_ingresses
    theirs, served = hosts(view).kept_by_ingresses, list(gateway.served())
    ready_port = node_proxies(settings.cluster_settings(view).spec.ingress).ready_port
    return [
        *(each for each in of_ingresses if each.host.name in theirs),
        *(each for each in served if each.host.name not in theirs),
        *_uncovered(served, theirs),
        Listener(port=ready_port),
    ]


def _uncovered(served: Sequence[Listener], theirs: Collection[str]) -> Iterator[Listener]:
    """Yield a listener of its own for each host of a route that a wider host of an Ingress would hide."""
    named = {(each.port, each.host.name) for each in served}
    for listener in served if theirs else ():
        by_host = {each.host.name: each for each in listener.virtual_hosts}
        for name, virtual in by_host.items():
            wider = covering(name)
            *between, own = wider[: wider.index(listener.host.name) + 1]
            is_its = name not in theirs and not any((listener.port, each) in named for each in between)
            if is_its and any(each in theirs for each in (*between, own)):
                tried = tuple(by_host[each] for each in wider if each in by_host)
                yield replace(listener, host=virtual.host, virtual_hosts=tried)


def taken_from_ingresses(view: View) -> dict[str, tuple[str, ...]]:
    """Return for each Ingress (namespace/name) which of its hosts the Gateway has, in words."""
    won = hosts(view).won
    taken = {
        routing.full_name(ingress): tuple(
            f"{host or 'any host'} belongs to {won[host].by}, which is older"
            for host in dict.fromkeys(named_hosts(ingress))
            if host in won
        )
        for ingress in (routing.served_ingresses(view) if won else ())
    }
    return {name: texts for name, texts in taken.items() if texts}


def placements(
    found: Survey, first: SurveyedGateway, addresses: tuple[str, ...], fault: Fault | None
) -> dict[SurveyedGateway, GatewayPlacement]:
    """Return where each Gateway is. ``addresses``: of the nodes that serve; ``fault``: why changes are not served."""
    others = Fault("AddressNotAssigned", f"the older {first.resource} has the nodes' ports: set {_POOLS} to serve more")
    wished = wished_addresses(first.resource.spec)
    if isinstance(wished, Fault):
        fault = wished
    elif not addresses:
        fault = NO_PROXY
    elif missing := [each for each in wished if each not in addresses]:
        fault = Fault("AddressNotUsable", f"{missing[0]} is no address of a node that serves, nor in {_POOLS}")
    return {**dict.fromkeys(found.gateways, GatewayPlacement(fault=others)), first: GatewayPlacement(addresses, fault)}
