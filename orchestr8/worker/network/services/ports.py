"""Computes the addresses that this node must translate, from Services, EndpointSlices and its own pods.

Addresses and ports reserved for hosts and masters (api/network/reservations.py) are always excluded. Unchanged Services
reuse the previous result, so one change among a thousand Services is cheap. This module selects the addresses, and
endpoints.py their backends. Sources: Kubernetes' Service page, "Virtual IPs and Service Proxies"; hostPort in the Pod
reference.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Mapping

import msgspec

from orchestr8.api.network import load_balancer as balancer
from orchestr8.api.network import service as api
from orchestr8.api.network.dns_service import DNS_SERVICE
from orchestr8.api.network.request_holds import sleep_marks
from orchestr8.api.network.reservations import API_SERVICE, HostReservations
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import ALL_PORTS
from orchestr8.error_boundary import ErrorBoundary, Report
from orchestr8.util.addresses import parse_network
from orchestr8.worker.network.base import ANY_PROTOCOL, ApiRelayConfig, Backend, HealthCheck, ProxyPort
from orchestr8.worker.network.pod_links import GATEWAY
from orchestr8.worker.network.services.endpoints import (
    EndpointsByPort,
    LocalNode,
    all_ports_backends,
    backends_on_node,
    count_local_ready,
    endpoints_by_port,
    is_port,
    is_unicast,
    port_endpoints,
    selected_backends,
)

_AFFINITY_SECONDS = 10_800
_PROTOCOLS = {"TCP": "tcp", "UDP": "udp", "SCTP": "sctp"}
# Traffic for a Service with one of these labels is handled by something else.
_SKIP_LABELS = ("service.kubernetes.io/headless", "service.kubernetes.io/service-proxy-name")
_ANY_ADDRESS = ("", "0.0.0.0", "::")
_OWN_DNS = Backend(GATEWAY, 53)

Name = tuple[str, str]  # namespace, name
Slices = tuple[api.EndpointSlice, ...]


class ServiceTranslation(msgspec.Struct, frozen=True):
    """One Service's ports and the objects that they were derived from."""

    service: api.Service
    slices: Slices
    ports: tuple[ProxyPort, ...]


class ProxyState(msgspec.Struct, frozen=True):
    """Everything that this node translates. ``ports`` has no conflicts and a stable order."""

    node: LocalNode
    ports: tuple[ProxyPort, ...] = ()
    services: Mapping[Name, ServiceTranslation] = {}


def translate(
    services: Iterable[api.Service],
    slices: Iterable[api.EndpointSlice],
    before: ProxyState,
    host_ports: tuple[ProxyPort, ...] = (),
    report: Report = lambda message: None,
) -> ProxyState:
    """Return everything that the node ``before.node`` must translate.

    Headless and ExternalName Services are skipped, as are those with no address yet or labelled for another proxy. If
    two Services claim the same address or node port, the first by name wins. A Service wins over a pod's hostPort.
    A Service whose translation fails gets no ports until it changes, and is passed to ``report``.
    """
    by_service: dict[Name, list[api.EndpointSlice]] = {}
    for part in slices:
        owner = (part.metadata.labels or {}).get(api.SERVICE_NAME, "")
        by_service.setdefault((part.metadata.namespace or "", owner), []).append(part)
    translated: dict[Name, ServiceTranslation] = {}
    for service in services:
        if any(label in service.metadata.labels for label in _SKIP_LABELS):
            continue
        name = (service.metadata.namespace or "", service.metadata.name or "")
        own_slices = tuple(by_service.get(name, ()))
        entry = before.services.get(name)
        if entry is None or entry.service is not service or not _are_identical(entry.slices, own_slices):
            entry = _translate_service(service, own_slices, before.node, report)
        translated[name] = entry
    ports = [port for name in sorted(translated) for port in translated[name].ports]
    return ProxyState(before.node, _without_conflicts([*ports, *host_ports]), translated)


def with_api_relay(relay: ApiRelayConfig, slices: Iterable[api.EndpointSlice]) -> list[api.EndpointSlice]:
    """Replace the endpoints of the API Service with this node's relay."""
    endpoints = (api.Endpoint(addresses=(relay.address,)),)
    return [
        msgspec.structs.replace(
            part,
            address_type="IPv4",
            endpoints=endpoints,
            ports=tuple(msgspec.structs.replace(port, port=relay.port) for port in part.ports),
        )
        if (part.metadata.namespace, part.metadata.name) == API_SERVICE
        else part
        for part in slices
    ]


def announced_addresses(translation: ProxyState) -> tuple[str, ...]:
    """Return the load balancer addresses that this node must announce, excluding host addresses."""
    return tuple(
        address
        for name in sorted(translation.services)
        if (service := translation.services[name].service).spec.type == "LoadBalancer"
        if balancer.announcer(service) == translation.node.node_name
        for address in balancer.addresses(service)
        if not translation.node.reserved.is_host(address)
    )


def health_checks(translation: ProxyState) -> tuple[HealthCheck, ...]:
    """Return this node's health checks. If two Services use the same port, the first by name wins."""
    checks: dict[int, HealthCheck] = {}
    for name in sorted(translation.services):
        entry = translation.services[name]
        spec = entry.service.spec
        if spec.needs_health_check_port and spec.health_check_node_port:
            check = HealthCheck(
                port=spec.health_check_node_port,
                namespace=name[0],
                service=name[1],
                endpoints=count_local_ready(entry.slices, translation.node),
            )
            checks.setdefault(check.port, check)
    return tuple(checks.values())


def host_ports(
    pods: Iterable[Pod], addresses: Mapping[str, tuple[str, ...]], reserved: HostReservations
) -> tuple[ProxyPort, ...]:
    """Return the hostPorts of this node's pods, which preserve the client's address.

    ``addresses`` is keyed by pod UID. Host-network pods are skipped because they listen on the node directly.
    """
    ports: list[ProxyPort] = []
    for pod in sorted(pods, key=lambda each: each.metadata.uid):
        for address in () if pod.spec.host_network else addresses.get(pod.metadata.uid, ()):
            with ErrorBoundary("the translation of host ports", uid=pod.metadata.uid):
                ports += _pod_ports(pod, address, reserved)
    return tuple(ports)


def _translate_service(service: api.Service, slices: Slices, node: LocalNode, report: Report) -> ServiceTranslation:
    name, ports = f"{service.metadata.namespace}/{service.metadata.name}", tuple[ProxyPort, ...]()
    with ErrorBoundary("the translation of a Service", lambda why: report(f"Service {name}: {why}"), service=name):
        ports = tuple(_service_ports(service, slices, node))
        for mark in sleep_marks(slices).values():
            ports = tuple(msgspec.structs.replace(each, sleep=mark) for each in ports)
    return ServiceTranslation(service, slices, ports)


def _are_identical(before: Slices, now: Slices) -> bool:
    return len(before) == len(now) and all(a is b for a, b in zip(before, now, strict=True))


def _service_ports(service: api.Service, slices: Slices, node: LocalNode) -> Iterator[ProxyPort]:
    spec = service.spec
    if spec.type == "ExternalName":
        return
    is_own_dns = (service.metadata.namespace, service.metadata.name) == DNS_SERVICE and not (spec.selector or slices)
    offered = endpoints_by_port(slices)
    ranges = tuple(each for each in spec.load_balancer_source_ranges if _is_network(each))
    for address in spec.cluster_ips or (spec.cluster_ip or "",):
        family = _family(address)
        if is_unicast(address, family) and not node.reserved.is_host(address):
            for port in spec.ports:
                if _is_valid_port(port):
                    translated = _service_port(service, port, address, family, offered, ranges, node)
                    yield _to_own_dns(translated) if is_own_dns else translated
            if service.metadata.annotations.get(ALL_PORTS) == "true":
                yield _all_ports(service, slices, address, node)


def _all_ports(service: api.Service, slices: Slices, address: str, node: LocalNode) -> ProxyPort:
    """Return the translation of everything that the Service's own ports do not match."""
    backends, local_backends = all_ports_backends(slices, _family(address), node)
    return ProxyPort(
        name=f"{service.metadata.namespace}/{service.metadata.name}/.all",  # a port's name contains no dot
        family="IPv6" if ":" in address else "IPv4",
        cluster_ip=address,
        protocol=ANY_PROTOCOL,
        port=0,
        backends=backends,
        local_backends=local_backends,
    )


def _to_own_dns(port: ProxyPort) -> ProxyPort:
    """Point a kube-dns port at this node's DNS server, if that can serve it."""
    if port.family != "IPv4" or port.port != _OWN_DNS.port:
        return port
    return msgspec.structs.replace(port, backends=(_OWN_DNS,), local_backends=(_OWN_DNS,))


def _service_port(
    service: api.Service,
    port: api.ServicePort,
    address: str,
    family: str,
    offered: EndpointsByPort,
    ranges: tuple[str, ...],
    node: LocalNode,
) -> ProxyPort:
    spec = service.spec
    endpoints = port_endpoints(offered, port, family)
    protocol, reserved = port.protocol or "TCP", node.reserved
    external = [ip for ip in spec.external_ips if is_unicast(ip, family) and not reserved.external_ip_problem(ip)]
    balanced = [ip for ip in _load_balancer_ips(service) if is_unicast(ip, family) and ip not in external]
    external, balanced = (
        [ip for ip in ips if not reserved.endpoint_problem(ip, protocol, port.port)] for ips in (external, balanced)
    )
    node_port = port.node_port or 0
    guarded = bool(spec.load_balancer_source_ranges)
    return ProxyPort(
        name=f"{service.metadata.namespace}/{service.metadata.name}/{port.name or port.port}",
        family="IPv6" if family == "IPv6" else "IPv4",
        cluster_ip=address,
        protocol=_PROTOCOLS[protocol],
        port=port.port,
        node_port=0 if reserved.port_problem(protocol, node_port) else node_port,
        external_ips=tuple(dict.fromkeys(external if guarded else [*external, *balanced])),
        restricted_ips=tuple(dict.fromkeys(balanced)) if guarded else (),
        bypassed_ips=tuple(ip for ip in external if _is_bypassed(ip, node)),
        source_ranges=ranges,
        backends=selected_backends(endpoints, node),
        local_backends=backends_on_node(endpoints, node),
        affinity_seconds=_affinity_seconds(spec),
        external_local_only=spec.external_traffic_policy == "Local",
        internal_local_only=spec.internal_traffic_policy == "Local",
    )


def _is_bypassed(external_ip: str, node: LocalNode) -> bool:
    """Return whether the address may belong to a server that a master on this host connects to, such as a git server.

    Any user can name any external IP, and must not be able to capture or block the master's connections.
    """
    reserved = node.reserved
    return node.node_name in reserved.master_nodes and not (
        reserved.is_assigned_to_services(external_ip) or reserved.is_host(external_ip)
    )


def _load_balancer_ips(service: api.Service) -> Iterator[str]:
    """Yield the load balancer addresses, except those in proxy mode, whose traffic must reach the balancer."""
    status = service.status.load_balancer
    if service.spec.type == "LoadBalancer" and status is not None:
        for ingress in status.ingress:
            if ingress.ip and ingress.ip_mode in (None, "", "VIP"):
                yield ingress.ip


def _affinity_seconds(spec: api.ServiceSpec) -> int:
    if spec.session_affinity != "ClientIP":
        return 0
    config = spec.session_affinity_config
    seconds = config.client_ip.timeout_seconds if config and config.client_ip else None
    return seconds or _AFFINITY_SECONDS


def _pod_ports(pod: Pod, address: str, reserved: HostReservations) -> Iterator[ProxyPort]:
    family = _family(address)
    meta = pod.metadata
    for container in pod.spec.init_and_main_containers:
        for port in container.ports:
            number, host_ip = port.host_port or 0, port.host_ip or ""
            protocol = _PROTOCOLS.get(port.protocol or "TCP")
            anywhere = host_ip in _ANY_ADDRESS
            loopback = _loopback_ip(host_ip) if family == "IPv4" else ""
            external = is_unicast(host_ip, family)
            if not number or protocol is None or not (anywhere or loopback or external):
                continue
            if reserved.port_problem(port.protocol or "TCP", number):
                continue
            backend = (Backend(address, port.container_port),)
            yield ProxyPort(
                name=f"{meta.namespace}/{meta.uid}/{protocol}/{host_ip}/{number}".replace(":", "_"),
                family="IPv6" if family == "IPv6" else "IPv4",
                protocol=protocol,
                port=number,
                node_port=number if anywhere else 0,
                external_ips=(host_ip,) if external else (),
                backends=backend,
                local_backends=backend,
                external_local_only=True,
                host_addresses_only=not anywhere,  # otherwise the pod could intercept traffic to any address
                pod_uid=meta.uid,
                loopback_ip=loopback,
            )


def _loopback_ip(host_ip: str) -> str:
    """Return the loopback address at which a host port with this hostIP is reachable, or ""."""
    if host_ip in _ANY_ADDRESS:
        return "127.0.0.1"
    try:
        address = ipaddress.IPv4Address(host_ip)
    except ValueError:
        return ""
    return str(address) if address.is_loopback else ""


def _without_conflicts(ports: list[ProxyPort]) -> tuple[ProxyPort, ...]:
    """Remove conflicts, because a single duplicate key would make the kernel reject the whole ruleset.

    A conflicting external address is removed from its port. A port with a conflicting cluster IP or node port is
    dropped entirely.
    """
    cluster_keys = {(port.cluster_ip, port.protocol, port.port) for port in ports}
    addresses: set[tuple[str, str, int]] = set()
    node_ports: set[tuple[str, str, int]] = set()
    names: set[tuple[str, str]] = set()
    accepted = []
    for port in ports:
        cluster_address = [(ip, port.protocol, port.port) for ip in (port.cluster_ip,) if ip]
        node_port = (port.family, port.protocol, port.node_port)
        name = (port.family, port.name)
        if addresses.intersection(cluster_address) or (port.node_port and node_port in node_ports) or name in names:
            continue
        addresses.update(cluster_address)
        for field in ("external_ips", "restricted_ips"):
            claimed: tuple[str, ...] = getattr(port, field)
            keys = {ip: (ip, port.protocol, port.port) for ip in claimed}
            free = tuple(ip for ip, key in keys.items() if key not in addresses and key not in cluster_keys)
            addresses.update(keys[ip] for ip in free)
            if free != claimed:
                port = msgspec.structs.replace(port, **{field: free})
        node_ports.add(node_port)
        names.add(name)
        accepted.append(port)
    return tuple(accepted)


def _is_valid_port(port: api.ServicePort) -> bool:
    return (port.protocol or "TCP") in _PROTOCOLS and is_port(port.port) and 0 <= (port.node_port or 0) <= 65535


def _family(address: str) -> str:
    return "IPv6" if ":" in address else "IPv4"


def _is_network(text: str) -> bool:
    try:
        parse_network(text, strict=False)
    except ValueError:
        return False
    return True
