"""Check cheaply whether a change can affect Gateway routing. Most changes to Secrets and Services cannot."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from orchestr8.api.network.service import SERVICE_NAME, Service
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.gateway import objects
from orchestr8.master.ingress.gateway.addresses import service_name
from orchestr8.master.ingress.gateway.objects import Parsed, TargetRef
from orchestr8.store.command import Key
from orchestr8.store.view import Change, View

_CHALLENGES = Key("ConfigMap", names.NAMESPACE, names.CHALLENGES)


def changes_routes(change: Change, view: View) -> bool:
    kind, namespace, name = change.key
    if kind in objects.KINDS or not view.count(objects.gateways.stored_as):
        return kind in objects.KINDS
    if kind in ("Namespace", "Node") or change.key == _CHALLENGES:
        return True
    referenced = view.derived(objects.KINDS, _referenced_keys)
    if kind != "EndpointSlice":
        return change.key in referenced
    if change.after is None and Key("Service", namespace, name.rpartition("-ipv")[0]) in referenced:
        return True  # it may have had the name that a slice of a Gateway's Service needs
    # The proxy connects directly to endpoints only for headless Services. UDP listeners always use endpoints.
    owners = {side.obj.metadata.labels.get(SERVICE_NAME, "") for side in (change.before, change.after) if side}
    if any(Key("Service", namespace, each) in view.derived(objects.KINDS, _udp_backends) for each in owners):
        return True
    services = (view.get(Service, namespace, each) for each in owners if Key("Service", namespace, each) in referenced)
    return any(each is not None and each.spec.is_headless for each in services)


def _referenced_keys(view: View) -> frozenset[Key]:
    return frozenset(Key(to.kind, to.namespace or source.namespace, to.name) for source, to in _references(view))


def _udp_backends(view: View) -> frozenset[Key]:
    return frozenset(
        Key(to.kind, to.namespace or source.namespace, to.name)
        for source, to in _references(view)
        if source.kind == "UDPRoute"
    )


def _references(view: View) -> Iterator[tuple[Parsed[Any], TargetRef]]:
    owners: list[Parsed[Any]] = [*objects.gateways(view), *objects.listener_sets(view)]
    for owner in owners:
        yield from ((owner, each) for listener in owner.spec.listeners for each in listener.tls.certificate_refs)
    for gateway in objects.gateways(view):
        tls = gateway.spec.tls
        yield gateway, TargetRef(kind="Service", name=service_name(gateway))
        yield from ((gateway, each) for part in tls.frontend.validations for each in part.ca_certificate_refs)
        yield from ((gateway, each) for each in filter(None, [tls.backend.client_certificate_ref]))
    for route in objects.routes(view):
        yield from ((route, each) for rule in route.spec.rules for each in rule.backend_refs)
    for policy in objects.policies(view):
        yield from ((policy, each) for each in (*policy.spec.target_refs, *policy.spec.validation.ca_certificate_refs))
