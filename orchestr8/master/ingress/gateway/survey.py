"""Resolve all objects of our GatewayClasses at once: the Gateways, their listeners and the attached routes.

The plan, the statuses, the problem list and certificate orders all read this result, which hosts.py caches until an
input changes. It excludes objects of other controllers' classes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from orchestr8.api.cluster.ingress_settings import HTTP_PORT, HTTPS_PORT
from orchestr8.master.ingress.gateway import CONTROLLER, GROUP, objects, references
from orchestr8.master.ingress.gateway import rules as gateway_rules
from orchestr8.master.ingress.gateway.attach import attach
from orchestr8.master.ingress.gateway.backend_tls import BackendPolicies, CheckedPolicy
from orchestr8.master.ingress.gateway.budget import MatchBudget
from orchestr8.master.ingress.gateway.conditions import Fault
from orchestr8.master.ingress.gateway.listeners import CheckedListener, HostUse, checked_listeners
from orchestr8.master.ingress.gateway.objects import (
    GatewayClassSpec,
    GatewaySpec,
    ListenerSetSpec,
    ParentRef,
    Parsed,
    RouteSpec,
    TargetRef,
)
from orchestr8.master.ingress.routes import model
from orchestr8.master.state import cluster_settings
from orchestr8.store.view import View

READ_KINDS = objects.KINDS | {"ClusterSettings", "ConfigMap", "EndpointSlice", "Namespace", "Node", "Secret", "Service"}


class RouteAttachment(msgspec.Struct, frozen=True, kw_only=True):
    """The result of attaching a route to one of its parentRefs.

    ``hosts`` holds its hostnames on each listener. ``foreign`` explains those that other namespaces own.
    """

    reference: ParentRef
    gateway: SurveyedGateway
    hosts: dict[CheckedListener, tuple[str, ...]]
    refusal: Fault | None
    foreign: Fault | None


class SurveyedRoute(msgspec.Struct, kw_only=True, eq=False):
    """A route that references one of our Gateways. ``parents`` is keyed by the index in its parentRefs."""

    resource: Parsed[RouteSpec]
    rules: gateway_rules.RouteRules
    parents: dict[int, RouteAttachment] = {}


class SurveyedGateway(msgspec.Struct, kw_only=True, eq=False):
    """A Gateway of one of our classes.

    ``listeners`` holds its own listeners, then those of each allowed ListenerSet. ``outsiders`` holds the ListenerSets
    that it does not allow. ``routes`` holds each listener's routes, oldest first, with their hostnames.
    ``client_certificate`` is presented to backends.
    """

    resource: Parsed[GatewaySpec]
    refusal: Fault | None
    listeners: dict[Parsed[Any], list[CheckedListener]]
    outsiders: list[Parsed[ListenerSetSpec]]
    client_certificate: model.Certificate | Fault | None
    routes: dict[CheckedListener, dict[SurveyedRoute, tuple[str, ...]]] = {}

    @property
    def accepted(self) -> list[CheckedListener]:
        """Return the listeners that hold their port and hostname, even if their certificate is still missing."""
        return [each for own in self.listeners.values() for each in own if not each.refusal and not self.refusal]

    def served(self) -> Iterator[model.Listener]:
        """Yield the Gateway's listeners for the proxy, with their public ports."""
        for listener in self.accepted:
            if listener.fault is None and not listener.spec.is_udp:
                yield model.Listener(
                    port=listener.spec.port,
                    protocol=listener.spec.protocol,  # type: ignore[arg-type]
                    host=model.HostPattern(listener.spec.hostname),
                    virtual_hosts=self._virtual_hosts(listener),
                    certificates=listener.certificates,
                    client_certificates=listener.client_certificates,
                    misdirected=listener.spec.protocol == "HTTPS",
                    namespace=listener.owner.namespace,
                )

    def _virtual_hosts(self, listener: CheckedListener) -> tuple[model.VirtualHost, ...]:
        by_host: dict[str, list[model.Rule]] = {}
        for route, hosts in self.routes.get(listener, {}).items():
            rules = [self._with_client_certificate(rule) for rule in route.rules.rules]
            for host in hosts:
                by_host.setdefault(host, []).extend(rules)
        return tuple(
            model.VirtualHost(host=model.HostPattern(host), rules=tuple(rules)) for host, rules in by_host.items()
        )

    def _with_client_certificate(self, rule: model.Rule) -> model.Rule:
        if not isinstance(cert := self.client_certificate, model.Certificate):
            return rule
        backends = (
            replace(each, tls=each.tls and replace(each.tls, client_certificate=cert)) for each in rule.backends
        )
        return replace(rule, backends=tuple(backends))


class Survey(msgspec.Struct, frozen=True, kw_only=True):
    """All resolved Gateway API objects, oldest first. Empty while Gateway API is disabled.

    ``shared`` is the Gateway that is served on the nodes' own addresses, or None if ``has_pools``.
    """

    gateways: list[SurveyedGateway] = []
    routes: list[SurveyedRoute] = []
    policies: list[CheckedPolicy] = []
    has_pools: bool = False
    shared: SurveyedGateway | None = None

    @property
    def placed(self) -> list[SurveyedGateway]:
        """Return the Gateways that get an address."""
        return [each for each in self.gateways if self.has_pools or each is self.shared]

    def certificates(self) -> Iterator[model.Certificate]:
        for gateway in self.placed:
            yield from (each for listener in gateway.accepted for each in listener.certificates)


def our_classes(view: View) -> dict[str, Parsed[GatewayClassSpec]]:
    return {each.name: each for each in objects.classes(view) if each.spec.controller_name == CONTROLLER}


def our_gateways(view: View) -> list[Parsed[GatewaySpec]]:
    classes = our_classes(view)
    return [each for each in objects.gateways(view) if each.spec.gateway_class_name in classes]


def parameters_fault(reference: TargetRef | None) -> Fault | None:
    return Fault("InvalidParameters", "parameters are not supported: remove parametersRef") if reference else None


def parent_key(child: Parsed[Any], reference: ParentRef) -> tuple[str, str, str]:
    """Return the parent's kind, namespace and name. The kind is "" for another API group, so it matches nothing."""
    return reference.kind if reference.group == GROUP else "", reference.namespace or child.namespace, reference.name


def survey_without(view: View, refused: Mapping[HostUse, str]) -> Survey:
    """Resolve all objects. ``refused`` explains the hosts to leave out, because other namespaces own them."""
    spec = cluster_settings.cluster_settings(view).spec
    if not spec.gateway.enabled:
        return Survey()
    has_pools, classes = bool(spec.load_balancer.pools), our_classes(view)
    https = spec.ingress.https_port or HTTPS_PORT
    node_ports = {"HTTP": spec.ingress.http_port or HTTP_PORT, "HTTPS": https, "TLS": https}
    sets: dict[tuple[str, str, str], list[Parsed[ListenerSetSpec]]] = {}
    for each in objects.listener_sets(view):
        sets.setdefault(parent_key(each, each.spec.parent_ref), []).append(each)
    gateways, shared = [], None
    for resource in our_gateways(view):
        if resource.obj.metadata.deletion_timestamp is None:
            refusal = _validate_gateway(resource.spec, classes[resource.spec.gateway_class_name].spec)
            is_shared = not has_pools and shared is None and refusal is None
            own_sets = sets.get((resource.kind, resource.namespace, resource.name), [])
            gateways.append(_gateway(view, resource, refusal, own_sets, node_ports if is_shared else None, refused))
            shared = gateways[-1] if is_shared else shared
    policies = BackendPolicies(view)
    routes = list(_routes(view, gateways, policies, refused))
    return Survey(gateways=gateways, routes=routes, policies=policies.all, has_pools=has_pools, shared=shared)


def _validate_gateway(spec: GatewaySpec, class_spec: GatewayClassSpec) -> Fault | None:
    if others := [each.type for each in spec.addresses if each.type != "IPAddress"]:
        return Fault("UnsupportedAddress", f"addresses of type {others[0]} are not supported: use IPAddress")
    return parameters_fault(spec.infrastructure.parameters_ref or class_spec.parameters_ref)


def _gateway(
    view: View,
    resource: Parsed[GatewaySpec],
    refusal: Fault | None,
    sets: list[Parsed[ListenerSetSpec]],
    ports: dict[str, int] | None,
    refused: Mapping[HostUse, str],
) -> SurveyedGateway:
    allowed, cert = resource.spec.allowed_listeners.namespaces, resource.spec.tls.backend.client_certificate_ref
    taken = {each: references.allows(view, allowed, "None", resource.namespace, each.namespace) for each in sets}
    certificate = references.certificate(view, resource, cert, "InvalidClientCertificateRef") if cert else None
    return SurveyedGateway(
        resource=resource,
        refusal=refusal,
        listeners=checked_listeners(view, resource, [resource, *filter(taken.get, sets)], ports, refused),
        outsiders=[each for each in sets if not taken[each]],
        client_certificate=certificate,
    )


def _permitted_hosts(
    route: Parsed[RouteSpec], hosts: Mapping[CheckedListener, tuple[str, ...]], refused: Mapping[HostUse, str]
) -> tuple[dict[CheckedListener, tuple[str, ...]], Fault | None]:
    """Return the hosts that the route may use on each listener, and the reason for the first one that it may not."""
    uses = {each: [each.use(host, route) for host in names] for each, names in hosts.items()}
    kept = {each: tuple(use.host for use in own if use not in refused) for each, own in uses.items()}
    texts = (refused[use] for own in uses.values() for use in own if use in refused)
    fault = next((Fault("HostOfAnotherNamespace", text) for text in texts), None)
    return {each: names for each, names in kept.items() if names}, fault


def _routes(
    view: View, gateways: list[SurveyedGateway], policies: BackendPolicies, refused: Mapping[HostUse, str]
) -> Iterator[SurveyedRoute]:
    """Yield the routes that reference one of our Gateways, and register each with the listeners it attaches to."""
    parents = {
        (owner.kind, owner.namespace, owner.name): (gateway, gateway.listeners.get(owner))
        for gateway in gateways
        for owner in (*gateway.listeners, *gateway.outsiders)
    }
    budgets = {gateway: MatchBudget() for gateway in gateways}
    for resource in objects.routes(view):
        named = {
            index: ref for index, ref in enumerate(resource.spec.parent_refs) if parent_key(resource, ref) in parents
        }
        if not named:
            continue
        route = SurveyedRoute(resource=resource, rules=gateway_rules.route_rules(view, resource, policies))
        for index, reference in named.items():
            gateway, listeners = parents[parent_key(resource, reference)]
            outsider = Fault("NoMatchingParent", f"{gateway.resource} does not allow this ListenerSet")
            found = outsider if listeners is None else attach(view, resource, reference, listeners)
            refusal = found if isinstance(found, Fault) else route.rules.refusal
            hosts, foreign = _permitted_hosts(resource, {} if isinstance(found, Fault) else found, refused)
            refusal = refusal or (None if hosts else foreign) or budgets[gateway].take(route.rules.rules, hosts)
            hosts = {} if refusal else hosts
            route.parents[index] = RouteAttachment(
                reference=reference, gateway=gateway, hosts=hosts, refusal=refusal, foreign=foreign
            )
            for listener, names in hosts.items():
                gateway.routes.setdefault(listener, {})[route] = names
        yield route
