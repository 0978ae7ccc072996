"""Validate the listeners of a Gateway and its ListenerSets, individually and then against each other.

Indistinguishable listeners within one object are all rejected. Between objects the Gateway wins, then the older
ListenerSet. A wildcard matches one or more labels.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from orchestr8.master.ingress.gateway import GROUP, references
from orchestr8.master.ingress.gateway.conditions import Fault, merge_faults
from orchestr8.master.ingress.gateway.objects import GatewaySpec, ListenerSpec, Parsed
from orchestr8.master.ingress.routes import order
from orchestr8.master.ingress.routes.model import TRANSPORTS, Certificate, ClientCertificates, HostPattern
from orchestr8.store.view import View

ROUTE_KINDS = {
    "HTTP": ("HTTPRoute", "GRPCRoute"),
    "HTTPS": ("HTTPRoute", "GRPCRoute"),
    "TLS": ("TLSRoute",),
    "TCP": ("TCPRoute",),
    "UDP": ("UDPRoute",),
}
INSECURE = "AllowInsecureFallback"


class HostUse(NamedTuple):
    """A listener's own use of a host, or that of a ``route`` on the listener."""

    owner: str
    listener: str
    route: str
    host: str


class CheckedListener(msgspec.Struct, kw_only=True, eq=False):
    """A listener of ``owner``, a Gateway or ListenerSet, with its validation results.

    ``kinds`` holds the route kinds that it allows. ``refusal`` explains why it is not accepted, which may be a
    ``conflict``.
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

    def use(self, host: str, route: Parsed[Any] | None = None) -> HostUse:
        return HostUse(str(self.owner), self.spec.name, str(route or ""), host)

    @property
    def fault(self) -> Fault | None:
        """Return the reason why the listener cannot serve, or None."""
        if self.refusal is None and self.spec.ends_tls and not self.certificates:
            return Fault("Invalid", self.unresolved.message if self.unresolved else "the listener has no certificate")
        return self.conflict or (self.refusal and Fault("Invalid", self.refusal.message))


def covering(host: str) -> list[str]:
    """Return the patterns that match ``host``, most specific first: itself, wildcards, and "" for any host."""
    return [each.name for each in order.covering(HostPattern(host)) if not each.one_label]


def checked_listeners(
    view: View,
    gateway: Parsed[GatewaySpec],
    owners: Sequence[Parsed[Any]],
    ports: Mapping[str, int] | None,
    refused: Mapping[HostUse, str],
) -> dict[Parsed[Any], list[CheckedListener]]:
    """Validate the listeners of ``owners``, which lists the Gateway and then its ListenerSets, oldest first.

    ``ports`` is the only port allowed for each protocol, if the Gateway uses the nodes' own addresses. ``refused``
    explains the hosts that belong to other namespaces.
    """
    by_owner = {}
    held: dict[tuple[int, bool], dict[str, CheckedListener]] = {}  # socket -> host -> listener
    for owner in owners:
        by_owner[owner] = own = [_check_listener(view, gateway, owner, spec, ports) for spec in owner.spec.listeners]
        foreign = {each: text for each in own if (text := refused.get(each.use(each.spec.hostname)))}
        rivals = [each for each in own if each.refusal is None and each not in foreign]
        for listener in own:
            listener.conflict = _conflict(listener, held.get(listener.spec.socket, {}), rivals)
            if listener in foreign:
                listener.conflict = Fault("HostnameConflict", foreign[listener])
            listener.refusal = listener.conflict or listener.refusal
        for listener in rivals:
            if listener.conflict is None:
                held.setdefault(listener.spec.socket, {})[listener.spec.hostname] = listener
    for by_host in held.values():
        _flag_overlaps({host: each for host, each in by_host.items() if each.spec.protocol == "HTTPS"})
    return by_owner


def _check_listener(
    view: View, gateway: Parsed[GatewaySpec], owner: Parsed[Any], spec: ListenerSpec, ports: Mapping[str, int] | None
) -> CheckedListener:
    kinds, kinds_fault = _kinds(spec)
    listener = CheckedListener(owner=owner, spec=spec, kinds=kinds, refusal=_validate_listener(spec, ports))
    faults = []
    if spec.ends_tls:
        found = [references.certificate(view, owner, ref, "InvalidCertificateRef") for ref in spec.tls.certificate_refs]
        listener.certificates = tuple(each for each in found if isinstance(each, Certificate))
        faults += [each for each in found if isinstance(each, Fault)]
        faults += [] if found else [Fault("InvalidCertificateRef", "tls.certificateRefs does not reference a Secret")]
    if spec.protocol == "HTTPS" and (validation := gateway.spec.tls.frontend.validation_on(spec.port)):
        pem, fault = references.authorities(view, gateway, validation.ca_certificate_refs, "InvalidCACertificateKind")
        listener.client_certificates = ClientCertificates(authorities=pem, required=validation.mode != INSECURE)
        faults += filter(None, [fault])
        if not pem:
            listener.refusal = listener.refusal or Fault(
                "NoValidCACertificate", "no CA certificate for client validation can be read"
            )
    listener.unresolved = merge_faults([*faults, *filter(None, [kinds_fault])])
    return listener


def _kinds(spec: ListenerSpec) -> tuple[tuple[str, ...], Fault | None]:
    served, requested = ROUTE_KINDS.get(spec.protocol, ()), spec.allowed_routes.kinds
    known = [each for each in requested if each.group == GROUP and each.kind in served]
    others = ", ".join(each.kind for each in requested if each not in known)
    fault = Fault("InvalidRouteKinds", f"{others} is not supported over {spec.protocol}") if others else None
    return tuple(dict.fromkeys(each.kind for each in known)) if requested else served, fault


def _validate_listener(spec: ListenerSpec, ports: Mapping[str, int] | None) -> Fault | None:
    if spec.protocol not in ROUTE_KINDS:
        return Fault("UnsupportedProtocol", f"{spec.protocol} is not supported: use HTTP, HTTPS, TLS, TCP or UDP")
    if spec.protocol == "HTTPS" and not spec.ends_tls:
        return Fault("UnsupportedValue", "an HTTPS listener must terminate TLS: use the protocol TLS for passthrough")
    if spec.tls.frontend_validation is not None:
        return Fault("UnsupportedValue", "tls.frontendValidation is not supported: use the Gateway's spec.tls.frontend")
    if ports is not None and spec.protocol not in ports:
        return Fault(
            "PortUnavailable",
            f"a {spec.protocol} listener needs an address of its own: set spec.loadBalancer.pools in ClusterSettings",
        )
    if ports is not None and spec.port != ports[spec.protocol]:
        return Fault(
            "PortUnavailable",
            f"the nodes serve {spec.protocol} only on port {ports[spec.protocol]}; to use other ports, set "
            "spec.loadBalancer.pools in ClusterSettings",
        )
    return None


def _conflict(
    listener: CheckedListener, held: Mapping[str, CheckedListener], siblings: Sequence[CheckedListener]
) -> Fault | None:
    """Return a conflict with the listeners that hold the port, or with otherwise valid listeners of the same object."""
    spec = listener.spec
    rivals = [each for each in (next(iter(held.values()), None), held.get(spec.hostname)) if each is not None]
    if listener in siblings:
        rivals += [each for each in siblings if each.spec.socket == spec.socket and each is not listener]
    for rival in rivals:
        if TRANSPORTS.get(rival.spec.protocol) != TRANSPORTS.get(spec.protocol):
            # A sibling that lost the port to another object does not invalidate this listener.
            if rival.owner is listener.owner and held:
                continue
            return Fault(
                "ProtocolConflict", f"port {spec.port} is used for {rival.spec.protocol} by {_describe(rival)}"
            )
        if rival.spec.hostname == spec.hostname:
            return Fault("HostnameConflict", f"{_describe(rival)} has the same port and hostname")
    return None


def _flag_overlaps(by_host: Mapping[str, CheckedListener]) -> None:
    """Flag overlapping hostnames: a browser may reuse one host's connection for the other and get a 421 response."""
    for host, listener in by_host.items():
        for other in (by_host[each] for each in covering(host) if each != host and each in by_host):
            listener.overlap = Fault("OverlappingHostnames", f"the hostname overlaps with that of {_describe(other)}")
            other.overlap = other.overlap or Fault(
                "OverlappingHostnames", "the hostname covers that of another listener"
            )


def _describe(listener: CheckedListener) -> str:
    return f"listener {listener.spec.name} of {listener.owner}"
