"""Resolve hostname conflicts between Ingresses and Gateways: the oldest object wins. "" means any host.

The owner of a hostname receives its requests when both share the nodes' ports. It is also the only one that can order a
certificate for it, which matters because every proxy responds to every ACME challenge.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from orchestr8.master.ingress.classic.summaries import IngressSummary, served
from orchestr8.master.ingress.gateway.listeners import covering
from orchestr8.master.ingress.gateway.objects import Parsed
from orchestr8.master.ingress.gateway.survey import READ_KINDS, SurveyedGateway, survey
from orchestr8.master.state import cluster_settings
from orchestr8.store.view import View

KINDS = READ_KINDS | {"Ingress", "IngressClass"}


class Claim(msgspec.Struct, frozen=True):
    """An object's claim to a hostname. ``namespace`` is that of the Ingress, or of the listener that would serve it."""

    seconds: float
    namespace: str
    by: str


Claims = dict[str, Claim]


class HostClaims:
    """The oldest claim to each hostname, among all Ingresses and within each Gateway that has an address.

    ``won`` and ``lost`` hold the hostnames that both the shared Gateway and an Ingress claim, from the Gateway's point
    of view.
    """

    def __init__(self, view: View) -> None:
        found = survey(view)
        is_enabled = cluster_settings.cluster_settings(view).spec.ingress.enabled
        self._ingress_claims = theirs = _oldest(_ingress_claims(served(view) if is_enabled and found.gateways else ()))
        self._claims_by_gateway = {gateway: _oldest(_gateway_claims(gateway)) for gateway in found.placed}
        self._shared = found.shared
        ours = self._claims_by_gateway[found.shared] if found.shared else {}
        self.won = {host: each for host, each in ours.items() if host in theirs and each.seconds < theirs[host].seconds}
        self.kept_by_ingresses = theirs.keys() - self.won.keys()
        self.lost = ours.keys() & self.kept_by_ingresses

    def older_claim(self, host: str, namespace: str, gateway: SurveyedGateway | None) -> Claim | None:
        """Return the older claim from another namespace that denies ``host`` to this object, if any.

        ``gateway`` is None for an Ingress. A wildcard conflicts only at a different address. At the same address the
        more specific name receives the requests.
        """
        here = (None, self._shared) if gateway in (None, self._shared) else (gateway,)
        wider = [each for each in covering(host) if each]
        claims = [
            claim
            for place, claims in ((None, self._ingress_claims), *self._claims_by_gateway.items())
            for name in ([host] if place in here else wider)
            if (claim := claims.get(name)) is not None
        ]
        oldest = min(claims, key=lambda claim: claim.seconds, default=None)
        return oldest if oldest is not None and oldest.namespace != namespace else None


def hosts(view: View) -> HostClaims:
    return view.derived(KINDS, HostClaims)


def _oldest(claims: Iterable[tuple[str, Claim]]) -> Claims:
    oldest: Claims = {}
    for host, claim in sorted(claims, key=lambda each: each[1].seconds):
        oldest.setdefault(host, claim)
    return oldest


def _ingress_claims(ingresses: Iterable[IngressSummary]) -> Iterator[tuple[str, Claim]]:
    for each in ingresses:
        meta = each.ingress.metadata
        claim = Claim(meta.created_seconds, meta.namespace, f"Ingress {meta.namespace}/{meta.name}")
        yield from ((host, claim) for host in each.claimed)


def _gateway_claims(gateway: SurveyedGateway) -> Iterator[tuple[str, Claim]]:
    def claim(by: Parsed[Any], namespace: str) -> Claim:
        return Claim(by.obj.metadata.created_seconds, namespace, str(by))

    for listener in gateway.accepted:
        namespace = listener.owner.namespace
        if listener.spec.hostname:
            yield listener.spec.hostname, claim(listener.owner, namespace)
        for route, names in gateway.routes.get(listener, {}).items():
            yield from ((host, claim(route.resource, namespace)) for host in names)
