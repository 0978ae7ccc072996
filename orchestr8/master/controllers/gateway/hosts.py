"""Decide whose a host is when Ingresses and Gateways name it: the oldest object's. "" stands for any host.

That settles two things: who gets the requests where both share the nodes' ports, and who may order a certificate, since
every proxy answers every challenge.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from orchestr8.api.network.ingress import Ingress
from orchestr8.master import settings
from orchestr8.master.controllers.gateway.listeners import covering
from orchestr8.master.controllers.gateway.objects import Resource
from orchestr8.master.controllers.gateway.survey import Survey, SurveyedGateway, survey
from orchestr8.master.controllers.ingress.routing import served_ingresses
from orchestr8.store.view import View


class Claim(msgspec.Struct, frozen=True):
    """Says who names a host since when. ``namespace``: of the Ingress, or of the listener that would serve it."""

    seconds: float
    namespace: str
    by: str


Claims = dict[str, Claim]


class Hosts:
    """Holds the oldest claim to each host: of all Ingresses together, and of each Gateway that has an address."""

    def __init__(self, view: View) -> None:
        found = survey(view)
        is_on = settings.cluster_settings(view).spec.ingress.enabled
        self._of_ingresses = _oldest(_of_ingresses(served_ingresses(view) if is_on and found.gateways else ()))
        self._of_gateways = {gateway: _oldest(_of_gateway(gateway)) for gateway in placed(found)}
        self._shared = found.shared

    def divided(self) -> tuple[Claims, Claims]:
        """Return what both sides on the nodes name: the hosts that Ingresses have, and those that the Gateway has."""
        ours, theirs = self._of_gateways[self._shared] if self._shared else {}, self._of_ingresses
        lost = {host: theirs[host] for host in ours if host in theirs and theirs[host].seconds <= ours[host].seconds}
        return lost, {host: claim for host, claim in ours.items() if host in theirs and host not in lost}

    def older_claim(self, host: str, namespace: str, gateway: SurveyedGateway | None) -> Claim | None:
        """Return the claim of another namespace that keeps an Ingress (``gateway`` None) or a listener from ``host``.

        A wildcard counts at another address. At the same one the more specific name has the requests.
        """
        here = (None, self._shared) if gateway in (None, self._shared) else (gateway,)
        wider = [each for each in covering(host) if each]
        claims = [
            claim
            for place, claims in ((None, self._of_ingresses), *self._of_gateways.items())
            for name in ([host] if place in here else wider)
            if (claim := claims.get(name)) is not None
        ]
        oldest = min(claims, key=lambda claim: claim.seconds, default=None)
        return oldest if oldest is not None and oldest.namespace != namespace else None


def placed(found: Survey) -> list[SurveyedGateway]:
    """Return the Gateways that get an address."""
    return [each for each in found.gateways if found.has_pools or each is found.shared]


def _oldest(claims: Iterable[tuple[str, Claim]]) -> Claims:
    oldest: Claims = {}
    for host, claim in sorted(claims, key=lambda each: each[1].seconds):
        oldest.setdefault(host, claim)
    return oldest


def _of_ingresses(ingresses: Iterable[Ingress]) -> Iterator[tuple[str, Claim]]:
    for ingress in ingresses:
        meta = ingress.metadata
        claim = Claim(meta.created_seconds, meta.namespace, f"Ingress {meta.namespace}/{meta.name}")
        yield from ((host, claim) for host in named_hosts(ingress))


def _of_gateway(gateway: SurveyedGateway) -> Iterator[tuple[str, Claim]]:
    def claim(by: Resource[Any], namespace: str) -> Claim:
        return Claim(by.obj.metadata.created_seconds, namespace, str(by))

    for listener in gateway.accepted:
        namespace = listener.owner.namespace
        if listener.spec.hostname:
            yield listener.spec.hostname, claim(listener.owner, namespace)
        for route, hosts in gateway.routes.get(listener, {}).items():
            yield from ((host, claim(route.resource, namespace)) for host in hosts)


def named_hosts(ingress: Ingress) -> list[str]:
    hosts = [(rule.host or "").lower() for rule in ingress.spec.rules]
    hosts += [host.lower() for tls in ingress.spec.tls for host in tls.hosts]
    return [*hosts, *([""] if ingress.spec.default_backend is not None else [])]
