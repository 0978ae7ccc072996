"""Leave out the parts of Ingresses that use another namespace's host without permission, and explain them. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from orchestr8.api.network.ingress import HTTPIngressRuleValue, IngressRule
from orchestr8.master.ingress.classic.summaries import IngressSummary
from orchestr8.master.ingress.gateway.hosts import HostAssignment
from orchestr8.master.policy.host_names.claims import ClaimedPath
from orchestr8.master.policy.host_names.ownership import Ownership


def refused_paths(summary: IngressSummary, ownership: Ownership) -> tuple[tuple[str, ClaimedPath], ...]:
    """Return the Ingress's name with each of its paths that must not be served."""
    refusals = ownership.refusals
    return tuple(
        (summary.name, path) for claim in summary.claims if claim in refusals for path in refusals[claim].paths
    )


def without_refused_paths(summary: IngressSummary, ownership: Ownership) -> IngressSummary:
    if not (refused := frozenset(path for _, path in refused_paths(summary, ownership))):
        return summary
    closed = {each.host for each in summary.claims if ownership.is_refused(each) and not each.is_default_backend}
    spec = summary.ingress.spec
    kept = (_remaining_rule(rule, refused) for rule in spec.rules if (rule.host or "").lower() not in closed)
    return replace(summary, ingress=replace(summary.ingress, spec=replace(spec, rules=tuple(kept))))


def _remaining_rule(rule: IngressRule, refused: frozenset[ClaimedPath]) -> IngressRule:
    host, paths = (rule.host or "").lower(), rule.http.paths if rule.http is not None else ()
    kept = tuple(each for each in paths if ClaimedPath(host, each.path_type or "", each.path or "") not in refused)
    return replace(rule, http=HTTPIngressRuleValue(paths=kept))


def trusted_paths(group: Iterable[IngressSummary], ownership: Ownership) -> frozenset[tuple[str, ClaimedPath]]:
    """Return the guests' namespaces and paths that may answer an auth-url: those that someone allowed by name."""
    claims = (claim for each in group for claim in each.claims)
    return frozenset(
        (claim.namespace, path)
        for claim in claims
        if ownership.owner(claim.host) not in ("", claim.namespace)
        for path in claim.paths
        if claim.namespace in (sharing := ownership.sharing(claim.host)).listed or sharing.has_approved(claim, path)
    )


def problems(summary: IngressSummary, hosts: HostAssignment) -> Iterator[str]:
    """Yield a message for each host that the Ingress may not use as it asks."""
    for claim in summary.claims:
        if (refusal := hosts.ownership.refusals.get(claim)) is not None:
            yield refusal.message
        elif claim.has_tls and not claim.is_auxiliary and hosts.of_ingresses.get(claim.host) != claim.namespace:
            yield (
                f"{claim.host} belongs to namespace {hosts.ownership.owner(claim.host)}, which supplies its "
                "certificate: remove the host from spec.tls"
            )
