"""Attach a route to the listeners of one parent that it selects, that allow it, and that match its hostnames."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.master.ingress.gateway import references
from orchestr8.master.ingress.gateway.conditions import Fault
from orchestr8.master.ingress.gateway.listeners import CheckedListener, covering
from orchestr8.master.ingress.gateway.objects import ParentRef, Parsed, RouteSpec
from orchestr8.store.view import View


def attach(
    view: View, route: Parsed[RouteSpec], parent: ParentRef, listeners: Sequence[CheckedListener]
) -> dict[CheckedListener, tuple[str, ...]] | Fault:
    """Return the route's hostnames on each listener, or the reason why it cannot attach."""
    named = [
        each
        for each in listeners
        if parent.section_name in ("", each.spec.name) and parent.port in (None, each.spec.port)
    ]
    if not named:
        name = f" {parent.section_name}" if parent.section_name else ""
        port = f" on port {parent.port}" if parent.port else ""
        return Fault("NoMatchingParent", f"{parent.kind} {parent.name} has no listener{name}{port}")
    allowing = [
        each
        for each in named
        if route.kind in each.kinds
        and references.allows(view, each.spec.allowed_routes.namespaces, "Same", each.owner.namespace, route.namespace)
    ]
    if not allowing:
        text = f"no listener of {parent.kind} {parent.name} allows a {route.kind} from namespace {route.namespace}"
        return Fault("NotAllowedByListeners", f"{text}: check the listener's protocol and allowedRoutes")
    shared = {each: hosts for each in allowing if (hosts := shared_hosts(each.spec.hostname, route.spec.hostnames))}
    served = ", ".join(dict.fromkeys(each.spec.hostname for each in allowing))
    return shared or Fault(
        "NoMatchingListenerHostname", f"none of the route's hostnames matches a listener hostname: {served}"
    )


def shared_hosts(listener_host: str, route_hosts: Sequence[str]) -> tuple[str, ...]:
    """Return the intersection of the hostnames. If one covers the other, the narrower is used."""
    wider = set(covering(listener_host))
    narrower = (listener_host if host in wider else host for host in route_hosts or ("",))
    return tuple(dict.fromkeys(host for host in narrower if listener_host in covering(host)))
