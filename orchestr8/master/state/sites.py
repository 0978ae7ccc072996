"""Find the Services to which the proxies send HTTP requests. Pure."""

from __future__ import annotations

import contextlib

import msgspec

from orchestr8.api.custom.object import CustomObject
from orchestr8.api.network.ingress import Ingress
from orchestr8.store.view import View

_ROUTE_KINDS = frozenset({"HTTPRoute.gateway.networking.k8s.io", "GRPCRoute.gateway.networking.k8s.io"})


class _BackendName(msgspec.Struct, frozen=True):
    name: str
    namespace: str = ""


class _RuleBackends(msgspec.Struct, frozen=True, rename="camel"):
    backend_refs: tuple[_BackendName, ...] = ()


class _RouteBackends(msgspec.Struct, frozen=True):
    rules: tuple[_RuleBackends, ...] = ()


def site_services(view: View, namespace: str) -> set[str]:
    """Return the names of the Services that are backends of an Ingress, an HTTPRoute or a GRPCRoute."""
    backends = []
    for ingress in view.list(Ingress, namespace):
        paths = (path for rule in ingress.spec.rules if rule.http is not None for path in rule.http.paths)
        backends += [ingress.spec.default_backend, *(path.backend for path in paths)]
    names = {each.service.name for each in backends if each is not None and each.service is not None}
    return names | view.derived(_ROUTE_KINDS, _route_backends).get(namespace, set())


def _route_backends(view: View) -> dict[str, set[str]]:
    names: dict[str, set[str]] = {}
    for route in (stored.obj for kind in _ROUTE_KINDS for stored in view.stored_list(kind)):
        with contextlib.suppress(msgspec.ValidationError):  # the proxies skip such a route too
            rules = msgspec.convert(route.spec, _RouteBackends).rules if isinstance(route, CustomObject) else ()
            for backend in (each for rule in rules for each in rule.backend_refs):
                names.setdefault(backend.namespace or route.metadata.namespace, set()).add(backend.name)
    return names
