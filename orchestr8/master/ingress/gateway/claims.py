"""Collect the host names that Gateway API objects claim.

A listener claims its hostname. A route claims the hostnames that are narrower than its listener's, for its own
namespace, so that two namespaces on one Gateway are protected from each other.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from orchestr8.master.ingress.gateway import objects
from orchestr8.master.ingress.gateway.listeners import CheckedListener, HostUse, covering
from orchestr8.master.ingress.gateway.objects import Parsed
from orchestr8.master.ingress.gateway.survey import Survey, SurveyedGateway
from orchestr8.master.policy.host_names.claims import LISTENER, Claim, ClaimedPath, claims_of, names_hosts
from orchestr8.store.view import View


def gateway_key(gateway: SurveyedGateway) -> str:
    return f"{gateway.resource.namespace}/{gateway.resource.name}"


def dormant_claims(view: View) -> list[Claim]:
    """Return a claim for each hostname in any object, so that a temporary error does not release a host."""
    named: list[Parsed[Any]] = [*objects.gateways(view), *objects.listener_sets(view), *objects.routes(view)]
    return [claim for each in named if names_hosts(each.obj) for claim in claims_of(each.obj) if claim.host]


def served_claims(found: Survey) -> Iterator[tuple[Claim, HostUse]]:
    """Yield the claims of the Gateways that have an address. ``found`` must not be restricted by ownership."""
    for gateway in (each for each in found.placed if each.refusal is None):
        for listener in (each for own in gateway.listeners.values() for each in own):
            # A conflict does not count, because the listener that wins it may not own the host.
            if listener.refusal is None or listener.conflict is not None:
                yield from _listener_claims(gateway, listener)
                yield from _route_claims(gateway, listener, is_shared=gateway is found.shared)


def _listener_claims(gateway: SurveyedGateway, listener: CheckedListener) -> Iterator[tuple[Claim, HostUse]]:
    owner, host = listener.owner, listener.spec.hostname
    if host:
        wider = {each.hostname for each in gateway.resource.spec.listeners}.intersection(covering(host)) - {host}
        claim = Claim(
            obj=owner.obj,
            namespace=owner.namespace,
            host=host,
            paths=(ClaimedPath(host, LISTENER),),
            gateway=gateway_key(gateway),
            admitted_by=tuple((gateway.resource.namespace, each) for each in wider),
        )
        yield claim, listener.use(host)


def _route_claims(
    gateway: SurveyedGateway, listener: CheckedListener, *, is_shared: bool
) -> Iterator[tuple[Claim, HostUse]]:
    for route, hosts in gateway.routes.get(listener, {}).items():
        declared = {each.host: each for each in claims_of(route.resource.obj)}
        for host in hosts if names_hosts(route.resource.obj) and declared else ():
            claim = replace(
                next(declared[each] for each in covering(host) if each in declared),
                host=host,
                # Requests without a known host can be contested only where the Gateway shares ports with Ingress.
                can_acquire=host != listener.spec.hostname if host else is_shared,
                is_served=True,
                gateway=gateway_key(gateway),
                admitted_by=((listener.owner.namespace, listener.spec.hostname),) if host else (),
            )
            yield claim, listener.use(host, route.resource)
