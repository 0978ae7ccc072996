"""Find the Services whose requests depend on something that stops. Pure.

An application serves only its own sites, and a database those of its users (applications/boundary.py). The cluster does
not know who calls any other workload, so every site of the namespace is assumed to depend on its Services. Sites do not
depend on each other, because unrelated sites often share a namespace.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from orchestr8.api.network.request_holds import HOLDS_SITES
from orchestr8.api.network.service import Service
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.applications.boundary import DATABASE, WORKLOAD_KINDS, Ref, Scope
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.state.sites import site_services
from orchestr8.store.view import View

_SERVING_TYPES: Mapping[str, type[Deployment | StatefulSet | DaemonSet]] = {
    each.__name__: each for each in (Deployment, StatefulSet, DaemonSet)
}
_LOOSE_KINDS = frozenset(kind.lower() for kind in WORKLOAD_KINDS)  # of the scopes outside applications and databases


def services_depending_on(view: View, namespace: str, scopes: Iterable[Scope]) -> set[str]:
    """Return the names of the Services that cannot serve while the scopes' workloads are stopped."""
    names = set[str]()
    for scope in scopes:
        services = _services_of(view, namespace, scope)
        names |= {each.metadata.name for each in services} | _callers(view, namespace, scope, services)
    return names


def services_calling(view: View, service: Service) -> set[str]:
    """Return the names of the Services that may need this one, which serves no site, to answer their requests."""
    namespace, boundaries = service.metadata.namespace, boundaries_in(view, service.metadata.namespace)
    scopes = {boundaries.owner_of(Ref("Service", service.metadata.name))} | {
        boundaries.owner_of(Ref(kind, each.metadata.name))
        for kind, cls in _SERVING_TYPES.items()
        for each in view.list(cls, namespace)
        if service.spec.selector.items() <= each.spec.template.metadata.labels.items()
    }
    if not (known := [each for each in scopes if each is not None]):
        return _all_services(view, namespace)
    own = {each.metadata.name for scope in known for each in _services_of(view, namespace, scope)}
    return own.union(*(_callers(view, namespace, scope, [service]) for scope in known))


def _callers(view: View, namespace: str, scope: Scope, services: Collection[Service]) -> set[str]:
    """Return the names of the Services of other scopes that may call these ``services`` of the scope."""
    sites = site_services(view, namespace)
    internal = (each.metadata.annotations.get(HOLDS_SITES) for each in services if each.metadata.name not in sites)
    is_loose = scope.kind in _LOOSE_KINDS and sites.isdisjoint(each.metadata.name for each in services)
    if any(declared == "true" or (is_loose and declared != "false") for declared in internal):
        return _all_services(view, namespace)
    if scope.kind != DATABASE:
        return set()
    boundaries = boundaries_in(view, namespace)
    users = {user for ref in boundaries.of(scope).own if ref.kind == "Secret" for user in boundaries.users_of(ref)}
    return services_depending_on(view, namespace, (each for each in users if each.kind != DATABASE))


def _services_of(view: View, namespace: str, scope: Scope) -> list[Service]:
    """Include the Services without the scope's label that select its pods, such as those from `expose`."""

    def services_for(ref: Ref) -> Iterator[Service]:
        if ref.kind == "Service" and (service := view.get(Service, namespace, ref.name)):
            yield service
        elif ref.kind in _SERVING_TYPES and (workload := view.get(_SERVING_TYPES[ref.kind], namespace, ref.name)):
            yield from view.services_selecting(namespace, workload.spec.template.metadata.labels)

    return [service for ref in boundaries_in(view, namespace).of(scope).own for service in services_for(ref)]


def _all_services(view: View, namespace: str) -> set[str]:
    return {each.metadata.name for each in view.list(Service, namespace)}
