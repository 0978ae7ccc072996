"""Attach a route to the listeners of one parent: those that it names, that take it, and that share a host with it."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.master.controllers.gateway import references
from orchestr8.master.controllers.gateway.conditions import Fault
from orchestr8.master.controllers.gateway.listeners import CheckedListener, covering
from orchestr8.master.controllers.gateway.objects import ParentRef, Parsed, RouteSpec
from orchestr8.store.view import View


def attach(
    view: View, route: Parsed[RouteSpec], parent: ParentRef, listeners: Sequence[CheckedListener]
) -> dict[CheckedListener, tuple[str, ...]] | Fault:
    """Return the hosts that the route has on each listener, or why it has none."""
    named = [
        each
        for each in listeners
        if parent.section_name in ("", each.spec.name) and parent.port in (None, each.spec.port)
    ]
    if not named:
        name = f" {parent.section_name}" if parent.section_name else ""
        port = f" on port {parent.port}" if parent.port else ""
        return Fault("NoMatchingParent", f"{parent.kind} {parent.name} has no listener{name}{port}")
    willing = [
        each
        for each in named
        if route.kind in each.kinds
        and references.allows(view, each.spec.allowed_routes.namespaces, "Same", each.owner.namespace, route.namespace)
    ]
    if not willing:
        text = f"no listener of {parent.kind} {parent.name} takes a {route.kind} of namespace {route.namespace}"
        return Fault("NotAllowedByListeners", f"{text}: see its protocol and allowedRoutes")
    shared = {each: hosts for each in willing if (hosts := shared_hosts(each.spec.hostname, route.spec.hostnames))}
    served = ", ".join(dict.fromkeys(each.spec.hostname for each in willing))
    return shared or Fault("NoMatchingListenerHostname", f"none of its hostnames is among the listeners': {served}")


def shared_hosts(of_listener: str, of_route: Sequence[str]) -> tuple[str, ...]:
    """Return what both stand for: of two hosts of which one covers the other, the narrower."""
    wider = set(covering(of_listener))
    narrower = (of_listener if host in wider else host for host in of_route or ("",))
    return tuple(dict.fromkeys(host for host in narrower if of_listener in covering(host)))
