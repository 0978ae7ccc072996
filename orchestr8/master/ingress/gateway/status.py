"""Compute the status of GatewayClasses, Gateways, ListenerSets, routes and policies from the results of survey.py.

Every status is recomputed from the full state, so it cannot become stale, and is written only if it changed. In the
status of a route or policy, the entries of other controllers keep their content and position.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from orchestr8.api.custom.object import with_status
from orchestr8.master.ingress.gateway import CONTROLLER, GROUP, objects
from orchestr8.master.ingress.gateway.addresses import GatewayPlacement
from orchestr8.master.ingress.gateway.conditions import Fault, Finding, Json, condition_unless, conditions, warning
from orchestr8.master.ingress.gateway.installation import version_fault
from orchestr8.master.ingress.gateway.listeners import INSECURE, CheckedListener
from orchestr8.master.ingress.gateway.objects import Parsed
from orchestr8.master.ingress.gateway.survey import (
    Survey,
    SurveyedGateway,
    our_classes,
    our_gateways,
    parameters_fault,
    parent_key,
)
from orchestr8.master.state import cluster_settings
from orchestr8.store.plan import UpdateStatus
from orchestr8.store.view import View

# UDPRoute is served but not listed, because the feature includes weighted backends.
SUPPORTED_FEATURES = (
    *("BackendTLSPolicy", "GRPCRoute", "GRPCRouteNamedRouteRule", "Gateway", "GatewayAddressEmpty"),
    *("GatewayBackendClientCertificate", "GatewayFrontendClientCertificateValidation"),
    *("GatewayFrontendClientCertificateValidationInsecureFallback", "GatewayHTTPListenerIsolation"),
    *("GatewayHTTPSListenerDetectMisdirectedRequests", "GatewayInfrastructurePropagation", "GatewayPort8080"),
    *("GatewayStaticAddresses", "HTTPRoute", "HTTPRoute303RedirectStatusCode", "HTTPRoute307RedirectStatusCode"),
    *("HTTPRoute308RedirectStatusCode", "HTTPRouteBackendProtocolH2C", "HTTPRouteBackendProtocolWebSocket"),
    *("HTTPRouteBackendRequestHeaderModification", "HTTPRouteBackendTimeout", "HTTPRouteCORS"),
    *("HTTPRouteDestinationPortMatching", "HTTPRouteHostRewrite", "HTTPRouteMethodMatching"),
    *("HTTPRouteNamedRouteRule", "HTTPRouteParentRefPort", "HTTPRoutePathRedirect", "HTTPRoutePathRewrite"),
    *("HTTPRoutePortRedirect", "HTTPRouteQueryParamMatching", "HTTPRouteRequestTimeout"),
    *("HTTPRouteResponseHeaderModification", "HTTPRouteSchemeRedirect", "ListenerSet", "ReferenceGrant"),
    *("TCPRoute", "TLSRoute", "TLSRouteModeMixed", "TLSRouteModeTerminate"),
)
_NEED_POOLS = ("GatewayInfrastructurePropagation", "GatewayPort8080", "GatewayStaticAddresses", "TCPRoute")
HOST_CONFLICT = "HostConflict"  # orchestr8's own condition: another namespace or an Ingress has the host
_DISABLED_MESSAGE = "Gateway API is disabled: set spec.gateway.enabled in ClusterSettings"
# also used for Gateways that are not accepted
_UNPLACED = GatewayPlacement(fault=Fault("NoResources", "the proxies have no free port"))
_ADDRESSES_MAX, _ANCESTORS_MAX, _PARENTS_MAX = 16, 16, 32  # the CRDs' limits

Entries = Iterable[tuple[Json, Sequence[Finding]]]  # a parent or ancestor reference, and its conditions
Statuses = Iterator[tuple[Parsed[Any], Json]]


def status_writes(
    view: View,
    found: Survey,
    placements: Mapping[SurveyedGateway, GatewayPlacement],
    lost: Collection[str],
    now: datetime,
) -> list[UpdateStatus]:
    """Return writes for the changed statuses. ``lost`` holds the shared Gateway's hosts that an Ingress owns."""
    is_enabled = cluster_settings.cluster_settings(view).spec.gateway.enabled
    statuses = [*_class_statuses(view, found, now)] if is_enabled else [*_disabled_statuses(view, now)]
    for gateway in found.gateways:
        placement = placements.get(gateway, _UNPLACED)
        statuses += _gateway_statuses(gateway, placement, lost if gateway is found.shared else (), now)
    statuses += [*_route_statuses(view, found, lost, now), *_policy_statuses(view, found, now)]
    return [UpdateStatus(with_status(each.obj, status)) for each, status in statuses if status != _stored_status(each)]


def _stored_status(resource: Parsed[Any]) -> Json:
    return resource.obj.status or {}


def _conditions(resource: Parsed[Any], findings: Iterable[Finding], now: datetime) -> Json:
    return {"conditions": conditions(resource.obj, _stored_status(resource), findings, now)}


def _disabled_statuses(view: View, now: datetime) -> Statuses:
    gateways = {(each.kind, each.namespace, each.name): each for each in our_gateways(view)}
    sets = [each for each in objects.listener_sets(view) if parent_key(each, each.spec.parent_ref) in gateways]
    pending = [Finding(type_, "Unknown", "Pending", _DISABLED_MESSAGE) for type_ in ("Accepted", "Programmed")]
    yield from ((each, _conditions(each, pending[:1], now)) for each in our_classes(view).values())
    yield from ((each, _conditions(each, pending, now)) for each in gateways.values())
    yield from ((each, _conditions(each, pending, now)) for each in sets)


def _class_statuses(view: View, found: Survey, now: datetime) -> Statuses:
    features = [{"name": name} for name in SUPPORTED_FEATURES if found.has_pools or name not in _NEED_POOLS]
    for each in our_classes(view).values():
        accepted = condition_unless("Accepted", parameters_fault(each.spec.parameters_ref))
        findings = (accepted, condition_unless("SupportedVersion", version_fault(view)))
        yield each, {**_conditions(each, findings, now), "supportedFeatures": features}


def _gateway_statuses(
    gateway: SurveyedGateway, placement: GatewayPlacement, lost: Collection[str], now: datetime
) -> Statuses:
    resource = gateway.resource
    own = gateway.listeners[resource]
    refusal = gateway.refusal or (None if gateway.accepted else _invalid_listeners_fault(own))
    unprogrammed = Fault("Invalid", refusal.message) if refusal else placement.fault
    no_listener = (
        None
        if any(each.fault is None for each in gateway.accepted)
        else Fault("Invalid", "no listener can serve traffic")
    )
    unresolved = [each.spec.name for each in own if each.unresolved]
    refs_fault = (
        Fault("ListenersNotResolved", f"check the status of listeners {', '.join(unresolved)}") if unresolved else None
    )
    is_insecure = any(each.mode == INSECURE for each in resource.spec.tls.frontend.validations)
    insecure = (
        Fault("ConfigurationChanged", "clients without a valid certificate are accepted") if is_insecure else None
    )
    findings = [
        _accepted(refusal, own),
        condition_unless("Programmed", unprogrammed or no_listener),
        condition_unless("ResolvedRefs", cert if isinstance(cert := gateway.client_certificate, Fault) else refs_fault),
        *warning("InsecureFrontendValidationMode", insecure),
    ]
    attached = 0
    for owner, listeners in gateway.listeners.items():
        if owner is resource:
            continue
        fault = None if any(each.fault is None for each in listeners) else _invalid_listeners_fault(listeners)
        fault = Fault("ParentNotAccepted", gateway.refusal.message) if gateway.refusal else fault
        attached += fault is None
        set_findings = (_accepted(fault, listeners), condition_unless("Programmed", fault or _pending(unprogrammed)))
        yield (
            owner,
            {
                **_conditions(owner, set_findings, now),
                "listeners": _listener_statuses(gateway, owner, unprogrammed, lost, now),
            },
        )
    for owner in gateway.outsiders:
        fault = Fault("NotAllowed", f"spec.allowedListeners of {resource} does not allow namespace {owner.namespace}")
        yield (
            owner,
            _conditions(owner, (condition_unless("Accepted", fault), condition_unless("Programmed", fault)), now),
        )
    addresses = [{"type": "IPAddress", "value": each} for each in placement.addresses[:_ADDRESSES_MAX]]
    status = {
        **_conditions(resource, findings, now),
        **({"addresses": addresses} if addresses else {}),
        "listeners": _listener_statuses(gateway, resource, unprogrammed, lost, now),
        "attachedListenerSets": attached,
    }
    yield resource, status


def _invalid_listeners_fault(listeners: Sequence[CheckedListener]) -> Fault | None:
    texts = [f"listener {each.spec.name}: {fault.message}" for each in listeners if (fault := each.fault)]
    return Fault("ListenersNotValid", "; ".join(texts)) if texts else None


def _accepted(refusal: Fault | None, listeners: Sequence[CheckedListener]) -> Finding:
    """Return the Accepted condition, which lists invalid listeners even when it is True."""
    partly = None if refusal else _invalid_listeners_fault(listeners)
    return (
        Finding("Accepted", "True", partly.reason, partly.message) if partly else condition_unless("Accepted", refusal)
    )


def _pending(unprogrammed: Fault | None) -> Fault | None:
    return unprogrammed and Fault("Pending", unprogrammed.message)


def _host_conflict(hosts: Iterable[str], lost: Collection[str]) -> list[Finding]:
    taken = ", ".join(dict.fromkeys(host or "any host" for host in hosts if host in lost))
    fault = (
        Fault("OlderIngress", f"{taken} is served by an older Ingress until that Ingress is deleted") if taken else None
    )
    return warning(HOST_CONFLICT, fault)


def _listener_statuses(
    gateway: SurveyedGateway, owner: Parsed[Any], unprogrammed: Fault | None, lost: Collection[str], now: datetime
) -> list[Json]:
    before = {each.get("name"): each for each in _stored_status(owner).get("listeners") or ()}
    statuses = []
    for listener in gateway.listeners[owner]:
        findings = [
            condition_unless("Accepted", listener.refusal),
            condition_unless("Programmed", listener.fault or _pending(unprogrammed)),
            condition_unless("ResolvedRefs", listener.unresolved),
            *(warning("Conflicted", listener.conflict) or [Finding("Conflicted", "False", "NoConflicts")]),
            *warning("OverlappingTLSConfig", listener.overlap),
            *_host_conflict(filter(None, [listener.spec.hostname]), lost),
        ]
        statuses.append(
            {
                "name": listener.spec.name,
                "supportedKinds": [{"group": GROUP, "kind": kind} for kind in listener.kinds],
                "attachedRoutes": len(gateway.routes.get(listener, ())),
                "conditions": conditions(owner.obj, before.get(listener.spec.name, {}), findings, now),
            }
        )
    return statuses


def _route_statuses(view: View, found: Survey, lost: Collection[str], now: datetime) -> Statuses:
    entries: dict[Parsed[Any], list[tuple[Json, list[Finding]]]] = {}
    for route in found.routes:
        for index, parent in route.parents.items():
            hosts = [host for each in parent.hosts.values() for host in each]
            findings = [
                condition_unless("Accepted", parent.refusal),
                condition_unless("ResolvedRefs", route.rules.unresolved),
                *warning("PartiallyInvalid", None if parent.refusal else route.rules.dropped),
                *(
                    warning(HOST_CONFLICT, parent.foreign)
                    or _host_conflict(hosts, lost if parent.gateway is found.shared else ())
                ),
            ]
            entries.setdefault(route.resource, []).append((route.resource.obj.spec["parentRefs"][index], findings))
    for each in objects.routes(view):
        yield each, _with_entries(each, "parents", "parentRef", entries.get(each, ()), _PARENTS_MAX, now)


def _policy_statuses(view: View, found: Survey, now: datetime) -> Statuses:
    users: dict[tuple[str, str], set[Parsed[Any]]] = {}  # Service -> the Gateways that route to it
    for route in found.routes:
        for service in route.rules.services:
            users.setdefault(service, set()).update(
                each.gateway.resource for each in route.parents.values() if each.hosts
            )
    entries = {}
    for policy in found.policies:
        gateways = sorted(
            {each for service in policy.services for each in users.get(service, ())}, key=lambda each: each.age
        )
        findings = [condition_unless("Accepted", policy.refusal), condition_unless("ResolvedRefs", policy.unresolved)]
        entries[policy.resource] = [
            ({"group": GROUP, "kind": each.kind, "namespace": each.namespace, "name": each.name}, findings)
            for each in gateways
        ]
    for each in objects.policies(view):
        yield each, _with_entries(each, "ancestors", "ancestorRef", entries.get(each, ()), _ANCESTORS_MAX, now)


def _with_entries(resource: Parsed[Any], field: str, key: str, ours: Entries, at_most: int, now: datetime) -> Json:
    """Return the status with our entries in the list ``field`` replaced by ``ours``, up to the size limit."""
    before = _stored_status(resource)
    desired = {_identity(reference): (reference, findings) for reference, findings in ours}

    def entry(identity: bytes, old: Json) -> Json:
        reference, findings = desired.pop(identity)
        return {
            key: reference,
            "controllerName": CONTROLLER,
            "conditions": conditions(resource.obj, old, findings, now),
        }

    entries = []
    for old in before.get(field) or ():
        if old.get("controllerName") != CONTROLLER:
            entries.append(old)
        elif (identity := _identity(old.get(key))) in desired:
            entries.append(entry(identity, old))
    entries += [entry(identity, {}) for identity in list(desired)[: max(0, at_most - len(entries))]]
    return {**before, field: entries} if entries or field in before else before


def _identity(reference: Json | None) -> bytes:
    return msgspec.json.encode(reference, order="sorted")
