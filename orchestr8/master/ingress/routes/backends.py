"""Resolve a Service to the addresses that a proxy connects to, and list the addresses that it must avoid. Pure.

The proxy normally connects to the cluster IP. Each node's kernel tracks the pods behind it, including terminating ones,
so pod churn does not change the configuration. A headless Service is reached through its ready endpoints, and an
ExternalName Service through its DNS name.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

from msgspec.structs import replace

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.machinery import selectors
from orchestr8.api.network.reservations import API_SERVICE
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice, Service, ServicePort
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.routes.check_token import check_token
from orchestr8.master.ingress.routes.model import BackendTls, Listener, Routes, RuleBackend, TrustedProxies
from orchestr8.master.state import cluster_settings
from orchestr8.store.view import View
from orchestr8.util.addresses import is_routable_unicast, parse_address

_SECURE = ("https", "HTTPS", "kubernetes.io/wss")
_H2C = "kubernetes.io/h2c"
_LOCAL_AND_SPECIAL_CIDRS = (
    "0.0.0.0/8",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "224.0.0.0/3",
    "::/127",
    "fe80::/10",
    "ff00::/8",
)


def routes_of(view: View, listeners: Iterable[Listener]) -> Routes:
    """Return the complete routes for a proxy with ``listeners``."""
    challenges = view.get(ConfigMap, names.NAMESPACE, names.CHALLENGES)
    settings, own = cluster_settings.cluster_settings(view).spec.ingress, set()
    for text in _cluster_hosts(view):
        with contextlib.suppress(ValueError):  # a hostname
            own.add(str(parse_address(text)))
    listeners = tuple(listeners)
    hosts = (host for listener in listeners for host in listener.virtual_hosts)
    served = sorted({rule.namespace for host in hosts for rule in (*host.rules, host.default) if rule is not None})
    namespaces = (each.obj.metadata for name in served if (each := view.stored("Namespace", "", name)) is not None)
    return Routes(
        listeners=listeners,
        namespace_uids=tuple((each.name, each.uid) for each in namespaces),
        check_token=check_token(view),
        challenges=tuple(sorted(challenges.data.items())) if challenges is not None else (),
        forbidden=(*_LOCAL_AND_SPECIAL_CIDRS, *sorted(own)),
        trusted=TrustedProxies(networks=settings.trusted_proxies, proxy_protocol=bool(settings.proxy_protocol)),
    )


def service_backend(
    view: View, namespace: str, name: str, port: int | str, *, endpoints: bool = False, protocol: str = "TCP"
) -> RuleBackend:
    """Return the backend for a Service port, by number or name. With ``endpoints``, connect directly to the pods."""
    return replace(_resolve_service(view, namespace, name, port, endpoints, protocol), service=f"{namespace}/{name}")


def _resolve_service(
    view: View, namespace: str, name: str, port: int | str, endpoints: bool, protocol: str
) -> RuleBackend:
    service = view.get(Service, namespace, name)
    if service is None:
        return RuleBackend(problem=f"service {namespace}/{name} does not exist")
    found = _port(service, port, protocol)
    if found is None:
        return RuleBackend(problem=f"service {namespace}/{name} has no port {port}")
    tls = BackendTls() if found.app_protocol in _SECURE else None  # the pods' certificates are not verified
    http2, spec = found.app_protocol == _H2C, service.spec
    if spec.type == "ExternalName":
        external = (spec.external_name or "").lower().removesuffix(".")
        if rejection := _check_external_name(view, external):
            return RuleBackend(problem=f"service {namespace}/{name} {rejection}")
        return RuleBackend(external=(external, found.port), http2=http2, tls=tls and BackendTls(server_name=external))
    address = (spec.cluster_ip, found.port) if spec.cluster_ip and spec.cluster_ip != "None" else None
    if address is not None and not endpoints:
        return RuleBackend(addresses=(address,), cluster_address=address, http2=http2, tls=tls)
    addresses = _ready_endpoints(view, service, found)
    problem = "" if addresses else f"service {namespace}/{name} has no cluster IP and no ready endpoints"
    return RuleBackend(addresses=addresses, cluster_address=address, http2=http2, tls=tls, problem=problem)


def external_backend(view: View, host: str, port: int) -> RuleBackend:
    """Return the backend for a name or IP address outside the cluster."""
    if rejection := _check_external_name(view, host):
        return RuleBackend(problem=f"it {rejection}")
    try:
        return RuleBackend(addresses=((str(parse_address(host)), port),))
    except ValueError:
        return RuleBackend(external=(host, port))


def is_external_name(view: View, name: str) -> bool:
    """Return whether spec.ingress.externalNames covers the name."""
    return any(_matches(each, name) for each in _external_names(view))


def _external_names(view: View) -> list[str]:
    return [each.lower() for each in cluster_settings.cluster_settings(view).spec.ingress.external_names]


def _check_external_name(view: View, name: str) -> str:
    """Return why an ExternalName target is forbidden, or "". This matters because the proxy is on the host network."""
    if not is_external_name(view, name):
        return f"points to {name}, which is not allowed by spec.ingress.externalNames in ClusterSettings"
    labels, hosts = name.split("."), _cluster_hosts(view)
    # A wildcard for a company's domain would also match the cluster hosts' names in that domain.
    is_host = name in hosts or (labels[0] in hosts and name not in _external_names(view))
    if is_host or "localhost" in (labels[0], labels[-1]) or _is_local(name):
        return f"points to {name}, which is one of the cluster's own hosts"
    return ""


def _matches(pattern: str, name: str) -> bool:
    return name == pattern or (pattern.startswith("*.") and name.partition(".")[2] == pattern[2:])


def _is_local(text: str) -> bool:
    try:
        address = parse_address(text)
    except ValueError:
        return text.rpartition(".")[2].isdecimal()  # resolvers treat 127.1 as an IP address
    return not is_routable_unicast(getattr(address, "ipv4_mapped", None) or address)


def _cluster_hosts(view: View) -> set[str]:
    """Return the names and addresses of the nodes, and the addresses of the masters and the API Service."""
    nodes, api, service = view.list(Node), view.get(EndpointSlice, *API_SERVICE), view.get(Service, *API_SERVICE)
    return {
        *(node.metadata.name for node in nodes),
        *(each.address for node in nodes for each in node.status.addresses),
        *(address for each in (api.endpoints if api is not None else ()) for address in each.addresses),
        *([service.spec.cluster_ip] if service is not None and service.spec.cluster_ip else []),
    }


def _port(service: Service, requested: int | str, protocol: str) -> ServicePort | None:
    """Return the requested port, preferably with this protocol: a number can appear once for each."""
    for port in sorted(service.spec.ports, key=lambda each: (each.protocol or "TCP") != protocol):
        if requested and requested in (port.name, port.port):
            return port
    # an ExternalName Service need not list its ports
    if service.spec.type == "ExternalName" and isinstance(requested, int):
        return ServicePort(port=requested)
    return None


def _ready_endpoints(view: View, service: Service, port: ServicePort) -> tuple[tuple[str, int], ...]:
    selector = selectors.from_labels({SERVICE_NAME: service.metadata.name})
    found = {
        (address, target.number)
        for part in view.matching(EndpointSlice, service.metadata.namespace, selector)
        if part.address_type != "FQDN"
        for target in part.ports
        if target.number and (target.name or "") == (port.name or "")
        for endpoint in part.endpoints
        if endpoint.conditions is None or endpoint.conditions.ready is not False
        for address in endpoint.addresses
        if not _is_local(address)
    }
    return tuple(sorted(found))
