"""Check the listeners of a Gateway and of its ListenerSets, each by itself and then against each other.

Listeners of one object that cannot be told apart are all refused. Between objects the Gateway wins, then the older
ListenerSet. Here a star stands for one label or more.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from orchestr8.master.controllers.gateway import GROUP, references
from orchestr8.master.controllers.gateway.conditions import Fault, together
from orchestr8.master.controllers.gateway.objects import GatewaySpec, ListenerSpec, Parsed
from orchestr8.master.controllers.routes import order
from orchestr8.master.controllers.routes.model import Certificate, ClientCertificates, HostPattern
from orchestr8.store.view import View

ROUTE_KINDS = {"HTTP": ("HTTPRoute", "GRPCRoute"), "HTTPS": ("HTTPRoute", "GRPCRoute"), "TLS": ("TLSRoute",)}
INSECURE = "AllowInsecureFallback"
_TRANSPORTS = {"HTTP": "HTTP", "HTTPS": "TLS", "TLS": "TLS"}  # listeners of one transport may share a port


class CheckedListener(msgspec.Struct, kw_only=True, eq=False):
    """Holds a listener of ``owner``, a Gateway or a ListenerSet, and what was found out about it.

    ``kinds``: of the routes that it takes. ``refusal``: why it is not accepted; a ``conflict`` is one.
    """

    owner: Parsed[Any]
    spec: ListenerSpec
    kinds: tuple[str, ...]
    certificates: tuple[Certificate, ...] = ()
    client_certificates: ClientCertificates | None = None
    refusal: Fault | None = None
    conflict: Fault | None = None
    unresolved: Fault | None = None
    overlap: Fault | None = None

    @property
    def fault(self) -> Fault | None:
        """Return why it serves nothing, or None."""
        if self.refusal is None and self.spec.ends_tls and not self.certificates:
            return Fault("Invalid", self.unresolved.message if self.unresolved else "it has no certificate")
        return self.conflict or (self.refusal and Fault("Invalid", self.refusal.message))


def covering(host: str) -> list[str]:
    """Return all that stands for ``host``, the most specific first: itself, wildcards, and "" for any."""
    return [each.name for each in order.covering(HostPattern(host)) if not each.one_label]


def checked_listeners(
    view: View, gateway: Parsed[GatewaySpec], owners: Sequence[Parsed[Any]], ports: Mapping[str, int] | None
) -> dict[Parsed[Any], list[CheckedListener]]:
    """Return the listeners of ``owners``: the Gateway, then its ListenerSets by age.

    ``ports``: the only port for each protocol, if the Gateway is on the nodes' own addresses.
    """
    by_owner = {}
    held: dict[int, dict[str, CheckedListener]] = {}  # port -> host -> who has it
    for owner in owners:
        by_owner[owner] = own = [_checked(view, gateway, owner, spec, ports) for spec in owner.spec.listeners]
        rivals = [each for each in own if each.refusal is None]
        for listener in own:
            listener.conflict = _conflict(listener, held.get(listener.spec.port, {}), rivals)
            listener.refusal = listener.conflict or listener.refusal
        for listener in rivals:
            if listener.conflict is None:
                held.setdefault(listener.spec.port, {})[listener.spec.hostname] = listener
    for by_host in held.values():
        _note_overlaps({host: each for host, each in by_host.items() if each.spec.protocol == "HTTPS"})
    return by_owner


def _checked(
    view: View,
    gateway: Parsed[GatewaySpec],
    owner: Parsed[Any],
    spec: ListenerSpec,
    ports: Mapping[str, int] | None,
) -> CheckedListener:
    kinds, kinds_fault = _kinds(spec)
    listener = CheckedListener(owner=owner, spec=spec, kinds=kinds, refusal=_refusal(spec, ports))
    faults = []
    if spec.ends_tls:
        found = [references.certificate(view, owner, ref, "InvalidCertificateRef") for ref in spec.tls.certificate_refs]
        listener.certificates = tuple(each for each in found if isinstance(each, Certificate))
        faults += [each for each in found if isinstance(each, Fault)]
        faults += [] if found else [Fault("InvalidCertificateRef", "tls.certificateRefs names no Secret")]
    if spec.protocol == "HTTPS" and (validation := gateway.spec.tls.frontend.validation_on(spec.port)):
        pem, fault = references.authorities(view, gateway, validation.ca_certificate_refs, "InvalidCACertificateKind")
        listener.client_certificates = ClientCertificates(authorities=pem, required=validation.mode != INSECURE)
        faults += filter(None, [fault])
        if not pem:
            listener.refusal = listener.refusal or Fault("NoValidCACertificate", "no authority for clients can be read")
    listener.unresolved = together([*faults, *filter(None, [kinds_fault])])
    return listener


def _kinds(spec: ListenerSpec) -> tuple[tuple[str, ...], Fault | None]:
    served, asked = ROUTE_KINDS.get(spec.protocol, ()), spec.allowed_routes.kinds
    known = [each for each in asked if each.group == GROUP and each.kind in served]
    others = ", ".join(each.kind for each in asked if each not in known)
    fault = Fault("InvalidRouteKinds", f"{others} is not served over {spec.protocol}") if others else None
    return tuple(dict.fromkeys(each.kind for each in known)) if asked else served, fault


def _refusal(spec: ListenerSpec, ports: Mapping[str, int] | None) -> Fault | None:
    if spec.protocol not in ROUTE_KINDS:
        return Fault("UnsupportedProtocol", f"{spec.protocol} is not served: use HTTP, HTTPS or TLS")
    if spec.protocol == "HTTPS" and not spec.ends_tls:
        return Fault("UnsupportedValue", "HTTPS ends here: use the protocol TLS to pass connections through")
    if spec.tls.frontend_validation is not None:
        return Fault("UnsupportedValue", "tls.frontendValidation is not served: use spec.tls.frontend of the Gateway")
    if ports is not None and spec.port != ports[spec.protocol]:
        return Fault(
            "PortUnavailable",
            f"the nodes serve {spec.protocol} on port {ports[spec.protocol]} alone;"
            " other ports need spec.loadBalancer.pools of the ClusterSettings",
        )
    return None


def _conflict(
    listener: CheckedListener, held: Mapping[str, CheckedListener], siblings: Sequence[CheckedListener]
) -> Fault | None:
    """Return the conflict with those that hold its port, or with those of its own object that are valid otherwise."""
    spec = listener.spec
    rivals = [each for each in (next(iter(held.values()), None), held.get(spec.hostname)) if each is not None]
    if listener in siblings:
        rivals += [each for each in siblings if each.spec.port == spec.port and each is not listener]
    for rival in rivals if spec.protocol != "UDP" else ():
        if _TRANSPORTS.get(rival.spec.protocol) != _TRANSPORTS.get(spec.protocol):
            # One of its own object that lost the port to another takes nobody with it.
            if rival.owner is listener.owner and held:
                continue
            return Fault("ProtocolConflict", f"port {spec.port} is for {rival.spec.protocol} in {_named(rival)}")
        if rival.spec.hostname == spec.hostname:
            return Fault("HostnameConflict", f"{_named(rival)} has the same port and hostname")
    return None


def _note_overlaps(by_host: Mapping[str, CheckedListener]) -> None:
    """Warn of hosts that overlap: a browser may ask for one over a connection to the other, and gets 421 then."""
    for host, listener in by_host.items():
        for other in (by_host[each] for each in covering(host) if each != host and each in by_host):
            listener.overlap = Fault("OverlappingHostnames", f"its hostname overlaps with that of {_named(other)}")
            other.overlap = other.overlap or Fault("OverlappingHostnames", "it covers the hostname of another listener")


def _named(listener: CheckedListener) -> str:
    return f"listener {listener.spec.name} of {listener.owner}"
