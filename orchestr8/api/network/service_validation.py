"""Defaults, validation and table columns for Services. Addresses are allocated elsewhere, by controllers."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.fields import change, fill
from orchestr8.api.machinery.columns import AGE, NAME, NONE, Cell, Column, age, labels_text
from orchestr8.api.machinery.kind import STATUS, Kind, proxy
from orchestr8.api.network.load_balancer import check_external_access
from orchestr8.api.network.reservations import special_purpose_problem
from orchestr8.api.network.service import (
    HEADLESS,
    ClientIPConfig,
    LoadBalancerStatus,
    Service,
    ServicePort,
    ServiceSpec,
    SessionAffinityConfig,
)
from orchestr8.api.pods.container_validation import PROTOCOLS
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_labels

AFFINITY_SECONDS = 10_800


def default_service(service: Service) -> Service:
    spec = fill(service.spec, session_affinity="None", type="ClusterIP")
    spec = change(spec, ports=tuple(_default_port(port) for port in spec.ports))
    if spec.session_affinity == "ClientIP":
        config = spec.session_affinity_config or SessionAffinityConfig()
        client_ip = fill(config.client_ip or ClientIPConfig(), timeout_seconds=AFFINITY_SECONDS)
        spec = change(spec, session_affinity_config=SessionAffinityConfig(client_ip=client_ip))
    elif spec.session_affinity == "None":
        spec = change(spec, session_affinity_config=None)  # left over from an earlier ClientIP setting
    if spec.type != "ExternalName":
        spec = _default_internal(spec)
    return change(service, spec=spec)


def default_service_status(service: Service) -> Service:
    """Return the Service with ipMode defaulted to VIP for each load balancer IP."""
    balancer = service.status.load_balancer
    ingress = tuple(fill(each, ip_mode="VIP") if each.ip else each for each in balancer.ingress)
    return change(service, status=change(service.status, load_balancer=change(balancer, ingress=ingress)))


def _default_internal(spec: ServiceSpec) -> ServiceSpec:
    spec = fill(spec, internal_traffic_policy="Cluster", ip_family_policy="SingleStack")
    addresses = spec.cluster_ips or ((spec.cluster_ip,) if spec.cluster_ip else ())
    families = tuple("IPv6" if ":" in address else "IPv4" for address in addresses)
    spec = change(spec, ip_families=spec.ip_families or families or ("IPv4",))
    if spec.type in ("NodePort", "LoadBalancer") or spec.external_ips:
        spec = fill(spec, external_traffic_policy="Cluster")
    if spec.type == "LoadBalancer":
        spec = fill(spec, allocate_load_balancer_node_ports=True)
    if spec.cluster_ip and not spec.cluster_ips:
        spec = change(spec, cluster_ips=(spec.cluster_ip,))
    return spec


def carry_over_service(old: Service, new: Service) -> Service:
    """Return ``new`` with the IP addresses and node ports of ``old`` that it omits, if its type has them."""
    before, after = old.spec, new.spec
    if before.type == "LoadBalancer" != after.type:
        new = change(new, status=change(new.status, load_balancer=LoadBalancerStatus()))
    if before.type == "ExternalName":
        return new
    if after.type == "ExternalName":
        return change(new, spec=_drop_type_dependent_fields(before, after))
    if before.cluster_ip and not after.cluster_ip:
        after = change(after, cluster_ip=before.cluster_ip, cluster_ips=after.cluster_ips or before.cluster_ips)
    if not after.ip_family_policy:
        after = change(
            after, ip_family_policy=before.ip_family_policy, ip_families=after.ip_families or before.ip_families
        )
    if before.type in ("NodePort", "LoadBalancer") and after.type in ("NodePort", "LoadBalancer"):
        taken = {port.node_port for port in after.ports if port.node_port}
        node_ports = {
            (port.port, port.protocol): port.node_port for port in before.ports if port.node_port not in taken
        }
        ports = tuple(
            port if port.node_port else change(port, node_port=node_ports.get((port.port, port.protocol)))
            for port in after.ports
        )
        after = change(after, ports=ports)
    if before.health_check_node_port and not after.health_check_node_port and after.needs_health_check_port:
        after = change(after, health_check_node_port=before.health_check_node_port)
    return change(new, spec=_drop_type_dependent_fields(before, after))


def _drop_type_dependent_fields(before: ServiceSpec, after: ServiceSpec) -> ServiceSpec:
    """Clear unchanged fields that are valid only for the old type, so that patching just ``type`` works.

    Source: Kubernetes, "type-dependent fields" of Service updates.
    """
    dropped: list[str] = []
    if before.type == "LoadBalancer" and after.type != "LoadBalancer":
        dropped += ["allocate_load_balancer_node_ports", "load_balancer_class", "load_balancer_source_ranges"]
    if before.needs_health_check_port and not after.needs_health_check_port:
        dropped.append("health_check_node_port")
    if after.type in ("ClusterIP", "ExternalName") and not after.external_ips:
        dropped.append("external_traffic_policy")
    if after.type == "ExternalName":
        dropped += ["cluster_ip", "cluster_ips", "internal_traffic_policy", "ip_families", "ip_family_policy"]
    if after.type in ("ClusterIP", "ExternalName"):
        old_ports = {port.node_port for port in before.ports}
        ports = tuple(change(port, node_port=None) if port.node_port in old_ports else port for port in after.ports)
        after = change(after, ports=ports)
    empty = ServiceSpec()
    same = [name for name in dropped if getattr(before, name) == getattr(after, name)]
    return change(after, **{name: getattr(empty, name) for name in same})


def _default_port(port: ServicePort) -> ServicePort:
    port = fill(port, protocol="TCP")
    return change(port, target_port=port.port) if port.target_port in (None, 0, "") else port


TYPES = ("ClusterIP", "NodePort", "LoadBalancer", "ExternalName")
AFFINITY_SECONDS_MAX = 86_400


def check_service(errors: FieldErrors, service: Service) -> None:
    spec = service.spec
    errors.one_of("spec.type", spec.type, TYPES, optional=False)
    check_labels(errors, spec.selector, "spec.selector")
    _check_addresses(errors, spec)
    if not spec.ports and spec.cluster_ip != HEADLESS and spec.type != "ExternalName":
        errors.required("spec.ports")
    _check_ports(errors, spec)
    errors.one_of("spec.sessionAffinity", spec.session_affinity, ("ClientIP", "None"), optional=False)
    _check_affinity(errors, spec)
    errors.one_of("spec.externalTrafficPolicy", spec.external_traffic_policy, ("Cluster", "Local"))
    errors.one_of("spec.internalTrafficPolicy", spec.internal_traffic_policy, ("Cluster", "Local"))
    errors.one_of("spec.ipFamilyPolicy", spec.ip_family_policy, ("SingleStack", "PreferDualStack", "RequireDualStack"))
    for index, family in enumerate(spec.ip_families):
        errors.one_of(f"spec.ipFamilies[{index}]", family, ("IPv4", "IPv6"), optional=False)
    check_external_access(errors, service)
    _check_families(errors, spec)
    if spec.external_traffic_policy and not (spec.type in ("NodePort", "LoadBalancer") or spec.external_ips):
        errors.invalid(
            "spec.externalTrafficPolicy",
            spec.external_traffic_policy,
            "may only be set for externally-accessible services",
        )


def check_service_update(errors: FieldErrors, old: Service, new: Service) -> None:
    """Check that a Service keeps its cluster IP and its load balancer class."""
    if (
        old.spec.type == new.spec.type == "LoadBalancer"
        and old.spec.load_balancer_class != new.spec.load_balancer_class
    ):
        errors.invalid("spec.loadBalancerClass", new.spec.load_balancer_class, "may not change once set")
    if old.spec.type == "ExternalName" or new.spec.type == "ExternalName":
        return
    if old.spec.cluster_ip and new.spec.cluster_ip != old.spec.cluster_ip:
        errors.invalid("spec.clusterIP", new.spec.cluster_ip, "field is immutable")
    if old.spec.cluster_ips and new.spec.cluster_ips[:1] != old.spec.cluster_ips[:1]:
        errors.invalid("spec.clusterIPs[0]", list(new.spec.cluster_ips), "primary clusterIP may not change once set")


def _check_addresses(errors: FieldErrors, spec: ServiceSpec) -> None:
    if spec.type == "ExternalName":
        if spec.cluster_ip:
            errors.forbidden("spec.clusterIP", "may not be set for ExternalName services")
        if not spec.external_name:
            errors.required("spec.externalName")
        elif problem := syntax.subdomain(spec.external_name.removesuffix(".")):
            errors.invalid("spec.externalName", spec.external_name, problem)
        return
    if spec.cluster_ip and spec.cluster_ip != HEADLESS and (problem := syntax.address(spec.cluster_ip)):
        errors.invalid("spec.clusterIP", spec.cluster_ip, problem)
    if spec.cluster_ip == HEADLESS and spec.type in ("NodePort", "LoadBalancer"):
        errors.invalid("spec.clusterIP", spec.cluster_ip, f"may not be set to 'None' for {spec.type} services")
    if spec.cluster_ips and spec.cluster_ip and spec.cluster_ips[0] != spec.cluster_ip:
        errors.invalid("spec.clusterIPs", list(spec.cluster_ips), "first value must match `clusterIP`")
    for index, address in enumerate(spec.external_ips):
        if problem := syntax.address(address) or special_purpose_problem(address):
            errors.invalid(f"spec.externalIPs[{index}]", address, problem)
    for index, network in enumerate(spec.load_balancer_source_ranges):
        if problem := syntax.network(network):
            errors.invalid(f"spec.loadBalancerSourceRanges[{index}]", network, problem)


def _check_families(errors: FieldErrors, spec: ServiceSpec) -> None:
    if len(spec.ip_families) > len(set(spec.ip_families)):
        errors.duplicate("spec.ipFamilies[1]", spec.ip_families[1])
    for name, values in (("ipFamilies", spec.ip_families), ("clusterIPs", spec.cluster_ips)):
        if len(values) > 2:
            errors.invalid(f"spec.{name}", list(values), "may contain at most two values, one per IP family")
    if len(spec.cluster_ips) == 2 and (":" in spec.cluster_ips[0]) == (":" in spec.cluster_ips[1]):
        errors.invalid("spec.clusterIPs", list(spec.cluster_ips), "must be of different IP families")


def _check_ports(errors: FieldErrors, spec: ServiceSpec) -> None:
    names: set[str] = set()
    numbers: set[tuple[int, str]] = set()
    node_ports: set[tuple[int, str]] = set()
    for index, port in enumerate(spec.ports):
        path = f"spec.ports[{index}]"
        _check_port(errors, port, path, named=len(spec.ports) > 1)
        protocol = port.protocol or "TCP"
        if port.name and port.name in names:
            errors.duplicate(f"{path}.name", port.name)
        names.add(port.name or "")
        if (port.port, protocol) in numbers:
            errors.duplicate(path, {"port": port.port, "protocol": protocol})
        numbers.add((port.port, protocol))
        if port.node_port:
            if spec.type not in ("NodePort", "LoadBalancer"):
                errors.forbidden(f"{path}.nodePort", "may not be used when `type` is 'ClusterIP'")
            elif (port.node_port, protocol) in node_ports:
                errors.duplicate(f"{path}.nodePort", port.node_port)
            node_ports.add((port.node_port, protocol))


def _check_port(errors: FieldErrors, port: ServicePort, path: str, named: bool) -> None:
    if not port.name:
        if named:
            errors.required(f"{path}.name")
    elif problem := syntax.label(port.name):
        errors.invalid(f"{path}.name", port.name, problem)
    if problem := syntax.port(port.port):
        errors.invalid(f"{path}.port", port.port, problem)
    if port.node_port and (problem := syntax.port(port.node_port)):
        errors.invalid(f"{path}.nodePort", port.node_port, problem)
    errors.one_of(f"{path}.protocol", port.protocol, PROTOCOLS, optional=False)
    target = port.target_port
    if target is not None:
        problem = syntax.port(target) if isinstance(target, int) else syntax.port_name(target)
        if problem:
            errors.invalid(f"{path}.targetPort", target, problem)


def _check_affinity(errors: FieldErrors, spec: ServiceSpec) -> None:
    config = spec.session_affinity_config
    if spec.session_affinity == "None" and config is not None:
        errors.forbidden("spec.sessionAffinityConfig", "must not be set when session affinity is None")
    if config is None or config.client_ip is None:
        return
    seconds = config.client_ip.timeout_seconds
    if seconds is not None and not 1 <= seconds <= AFFINITY_SECONDS_MAX:
        errors.invalid(
            "spec.sessionAffinityConfig.clientIP.timeoutSeconds",
            seconds,
            f"must be between 1 and {AFFINITY_SECONDS_MAX}",
        )


def _service_row(service: Service, now: dt.datetime) -> list[Cell]:
    spec = service.spec
    ports = [
        f"{port.port}:{port.node_port}/{port.protocol}" if port.node_port else f"{port.port}/{port.protocol}"
        for port in spec.ports
    ]
    return [
        service.metadata.name,
        spec.type or "ClusterIP",
        spec.cluster_ip or NONE,
        _external_addresses(service),
        ",".join(ports) or NONE,
        age(service.metadata.creation_timestamp, now),
        labels_text(spec.selector),
    ]


def _external_addresses(service: Service) -> str:
    spec, balancer = service.spec, service.status.load_balancer
    if spec.type == "ExternalName":
        return spec.external_name or NONE
    addresses = list(spec.external_ips)
    if spec.type == "LoadBalancer":
        ingress = balancer.ingress if balancer is not None else ()
        addresses = [one.ip or one.hostname or "" for one in ingress] + addresses
        return ",".join(addresses) or "<pending>"
    return ",".join(addresses) or NONE


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=Service,
        short_names=("svc",),
        categories=("all",),
        subresources=(STATUS, proxy("ServiceProxyOptions")),
        level=0,
        selectable_fields={
            "spec.clusterIP": lambda obj: obj.spec.cluster_ip,
            "spec.type": lambda obj: obj.spec.type,
        },
        defaults=default_service,
        carry_over=carry_over_service,
        name_syntax=syntax.label_1035,
        validate=check_service,
        validate_update=check_service_update,
        columns=(
            NAME,
            Column("Type", "How the Service is reached."),
            Column("Cluster-IP", "IP address inside the cluster."),
            Column("External-IP", "Addresses outside the cluster."),
            Column("Port(s)", "Ports, with any node port after the colon."),
            AGE,
            Column("Selector", "Labels of the pods behind the Service.", priority=1),
        ),
        row=_service_row,
    ),
)
