"""Give each Gateway an address from a pool, through a LoadBalancer Service whose slices point to the proxies.

All Gateways share one proxy per selected node. It runs on the pod network in kube-system, which keeps private keys out
of the Gateways' namespaces. Each port of each Gateway maps to its own proxy port, so many Gateways can use port 80. The
mapping is recorded in the slice. Users cannot write slices, so they cannot point a Service at another Gateway's port.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from orchestr8.api.cluster.ingress_settings import HTTP_PORT
from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import Object, ObjectMeta, ObjectReference, controller_of, owner_reference, with_metadata
from orchestr8.api.network import load_balancer
from orchestr8.api.network.service import (
    SERVICE_NAME,
    Endpoint,
    EndpointConditions,
    EndpointSlice,
    Service,
    ServicePort,
    ServiceSpec,
    SliceEndpointPort,
)
from orchestr8.api.pods.pod import Pod
from orchestr8.api.validation import syntax
from orchestr8.errors import AlreadyExists
from orchestr8.master.controllers.network.endpoint_slices import MANAGED_BY
from orchestr8.master.ingress.gateway import GROUP, udp
from orchestr8.master.ingress.gateway.conditions import Fault
from orchestr8.master.ingress.gateway.config_full_events import config_full_events
from orchestr8.master.ingress.gateway.hosts import hosts, survey
from orchestr8.master.ingress.gateway.isolation import isolated
from orchestr8.master.ingress.gateway.objects import GatewaySpec, Parsed
from orchestr8.master.ingress.gateway.survey import SurveyedGateway
from orchestr8.master.ingress.proxy import pods, secret
from orchestr8.master.ingress.routes import model
from orchestr8.master.ingress.routes.backends import routes_of
from orchestr8.master.policy.namespace_limits.quota_enforcement import QuotaCharges, limit_violation
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.object_state import is_controlled_by
from orchestr8.store.plan import Create, Plan, Remove, Update, Write
from orchestr8.store.view import View
from orchestr8.util.addresses import parse_address

PROXIES = pods.ProxySet(name="gateway", host_network=False, ready_port=9_999)
NO_PROXY = Fault("NoResources", "no proxy is ready: run `orchestr8 status` to see why")
GATEWAY_NAME = f"{GROUP}/gateway-name"
_MANAGER = "gateway.orchestr8.io"
# Service annotation: the Gateway generation that its labels and annotations were copied from
_GENERATION = "orchestr8.io/gateway-generation"
_OURS = selectors.from_labels({"app.kubernetes.io/managed-by": _MANAGER})
_INNER_PORTS = range(10_000, 30_000)  # below the kernel's ephemeral port range
_NAME_CHARACTERS_MAX = 63


class GatewayPlacement(msgspec.Struct, frozen=True):
    """A Gateway's addresses and, if it is not serving, the reason."""

    addresses: tuple[str, ...] = ()
    fault: Fault | None = None


def requested_gateway_addresses(spec: GatewaySpec) -> list[str] | Fault:
    try:
        return [str(parse_address(each.value)) for each in spec.addresses if each.value]
    except ValueError as error:
        return Fault("AddressNotUsable", f"spec.addresses: {error}")


def service_name(gateway: Parsed[GatewaySpec]) -> str:
    """Return NAME-CLASS, or a sanitized form with a hash if that is not a valid Service name."""
    name = f"{gateway.name}-{gateway.spec.gateway_class_name}"
    if not syntax.label_1035(name):
        return name
    return f"gateway-{name.replace('.', '-')[:45]}-{hashlib.sha256(name.encode()).hexdigest()[:8]}"


def service_of(view: View, gateway: Parsed[GatewaySpec]) -> Service | None:
    service = view.get(Service, gateway.namespace, service_name(gateway))
    return service if service is not None and is_controlled_by(service, gateway.obj.metadata.uid) else None


def is_generated(obj: Object) -> bool:
    """Return whether this controller created the Service or EndpointSlice."""
    return _OURS.matches(obj.metadata.labels) and controller_of(obj) is not None


def place(view: View, gateways: Sequence[SurveyedGateway]) -> tuple[Plan, dict[SurveyedGateway, GatewayPlacement]]:
    """Return the plan that exposes exactly these Gateways at pool addresses, and the placement of each."""
    gateways = [each for each in gateways if each.accepted]
    proxies, charges = pods.proxies(view, PROXIES), QuotaCharges(view)
    ports = _inner_ports(view, gateways)
    writes: list[Write] = []
    placements = {}
    planned: set[tuple[str, str]] = set()
    for gateway, own_ports in ports.items():
        resource, name = gateway.resource, service_name(gateway.resource)
        service = service_of(view, resource)
        desired = _service(resource, service, own_ports, udp.public_ports(gateway))
        if service is not None:
            writes += [Update(desired)] if desired != service else []
            try:
                writes += list(_slice_writes(view, gateway, service, own_ports, proxies))
                placements[gateway] = _placement(resource.spec, service, proxies)
            except AlreadyExists as error:
                placements[gateway] = GatewayPlacement(fault=Fault("AddressNotAssigned", error.message))
        elif view.get(Service, resource.namespace, name) is not None or (resource.namespace, name) in planned:
            placements[gateway] = GatewayPlacement(
                fault=Fault("AddressNotAssigned", f"a Service named {name} already exists")
            )
        elif rejection := limit_violation(view, desired, charges):  # a rejected write would block the rest of the plan
            placements[gateway] = GatewayPlacement(
                fault=Fault("NoResources", f"cannot create service {name}: {rejection}")
            )
        else:
            writes.append(Create(desired))
            planned.add((resource.namespace, name))
            placements[gateway] = _placement(resource.spec, desired, proxies)
    kept = {(each.resource.obj.metadata.uid, service_name(each.resource)) for each in ports}
    for service in filter(is_generated, view.list(Service)):
        owner = controller_of(service)
        if owner and (owner.uid, service.metadata.name) not in kept and service.metadata.deletion_timestamp is None:
            writes.append(Remove(service))
    routes, configured = pool_routes(view), Plan()
    try:
        configured = secret.config_plan(view, PROXIES, routes, config_full_events(view, secret.left_out(routes)))
    except secret.TooLarge as error:
        placements = {key: replace(each, fault=Fault("NoResources", error.message)) for key, each in placements.items()}
    writes += pods.proxy_writes(view, PROXIES, chosen_nodes(view))
    return Plan((*configured.writes, *writes), configured.events), placements


def pool_routes(view: View) -> model.Routes | None:
    """Return the routes for the proxies of pool Gateways, or None if there is no such Gateway."""
    found = survey(view)
    ports = _inner_ports(view, [each for each in found.gateways if found.has_pools and each.accepted])
    listeners = [each for gateway, own_ports in ports.items() for each in _listeners(view, gateway, own_ports)]
    return routes_of(view, (model.Listener(port=PROXIES.ready_port), *listeners)) if ports else None


def chosen_nodes(view: View) -> list[Node]:
    """Return the nodes that should run a proxy for pool Gateways. Empty if there is no such Gateway."""
    found, selector = survey(view), cluster_settings.cluster_settings(view).spec.gateway.node_selector
    nodes = view.list(Node) if found.has_pools and any(each.accepted for each in found.gateways) else []
    return [node for node in nodes if selector.items() <= node.metadata.labels.items()]


def _public_ports(view: View, gateway: SurveyedGateway) -> list[int]:
    """Return the listeners' TCP ports, plus the port for HTTP-01 challenges if ACME is configured."""
    has_acme = bool(cluster_settings.cluster_settings(view).spec.ingress.acme.directory)
    challenged = [HTTP_PORT for each in gateway.accepted if has_acme and each.spec.ends_tls]
    return sorted({*(each.spec.port for each in gateway.accepted if not each.spec.is_udp), *challenged})


def _inner_ports(view: View, gateways: Sequence[SurveyedGateway]) -> dict[SurveyedGateway, dict[int, int]]:
    """Return the proxy port for each port of each Gateway.

    Existing mappings are kept. A new port is chosen by hash, which makes it unlikely to be a port that another Gateway
    has just released and that a node may still forward to.
    """
    ports = {gateway: dict.fromkeys(_public_ports(view, gateway), 0) for gateway in gateways}
    taken: set[int] = set()
    for gateway, own in ports.items():
        service = service_of(view, gateway.resource)
        recorded = {port.name: port.port for each in (_slices(view, service) if service else ()) for port in each.ports}
        for public in own:
            if (inner := recorded.get(_port_name(public))) and inner in _INNER_PORTS and inner not in taken:
                own[public] = inner
                taken.add(inner)
    for gateway, own in ports.items():
        for public in [public for public, inner in own.items() if not inner]:
            start = int.from_bytes(hashlib.sha256(f"{gateway.resource.obj.metadata.uid} {public}".encode()).digest())
            candidates = (_INNER_PORTS[(start + step) % len(_INNER_PORTS)] for step in range(len(_INNER_PORTS)))
            own[public] = next((each for each in candidates if each not in taken), 0)
            taken.add(own[public])
    return {gateway: own for gateway, own in ports.items() if all(own.values())}


def _listeners(view: View, gateway: SurveyedGateway, ports: Mapping[int, int]) -> list[model.Listener]:
    owners = hosts(view)
    names, operator = owners.of_gateway(gateway), gateway.resource.namespace
    listeners = isolated(list(gateway.served()), names, operator, owners.ownership)
    served = [replace(each, port=ports[each.port], public_port=each.port) for each in listeners]
    if HTTP_PORT in ports and all(each.spec.is_udp or each.spec.port != HTTP_PORT for each in gateway.accepted):
        served.append(model.Listener(port=ports[HTTP_PORT], public_port=HTTP_PORT))  # only for ACME challenges
    return served


def _port_name(public: int) -> str:
    return f"port-{public}"


def _service(
    gateway: Parsed[GatewaySpec], old: Service | None, ports: Iterable[int], udp_ports: Sequence[int]
) -> Service:
    """Return the desired Service. Labels and annotations added by others are kept until the Gateway changes."""
    infrastructure, requested = gateway.spec.infrastructure, requested_gateway_addresses(gateway.spec)
    labels = {**infrastructure.labels, **_labels(gateway.name[:_NAME_CHARACTERS_MAX].rstrip("-."))}
    annotations = {**infrastructure.annotations, _GENERATION: str(gateway.obj.metadata.generation)}
    if requested and not isinstance(requested, Fault):
        annotations[load_balancer.ADDRESSES_ANNOTATION] = ",".join(requested)
    owners = (owner_reference(gateway.obj),)
    service = old or Service(
        metadata=ObjectMeta(name=service_name(gateway), namespace=gateway.namespace, owner_references=owners),
        spec=ServiceSpec(allocate_load_balancer_node_ports=False, ip_family_policy="PreferDualStack"),
    )
    if service.metadata.annotations.get(_GENERATION) == annotations[_GENERATION]:
        labels, annotations = service.metadata.labels | labels, service.metadata.annotations | annotations
    known = {each.name: each for each in service.spec.ports}
    wanted = [ServicePort(name=_port_name(public), port=public, protocol="TCP") for public in ports]
    wanted += [ServicePort(name=udp.port_name(public), port=public, protocol="UDP") for public in udp_ports]
    spec = replace(
        service.spec,
        type="LoadBalancer",
        selector={},
        ports=tuple(kept if (kept := known.get(each.name)) and kept.port == each.port else each for each in wanted),
    )
    if udp_ports:  # the node that has the address need not run one of the backend's pods
        spec = replace(spec, external_traffic_policy="Cluster", health_check_node_port=None)
    elif old is None or any(each.protocol == "UDP" for each in old.spec.ports):
        spec = replace(spec, external_traffic_policy="Local")  # preserves the client's source address
    return apply_defaults(with_metadata(replace(service, spec=spec), labels=labels, annotations=annotations))


def _labels(gateway: str) -> dict[str, str]:
    return {GATEWAY_NAME: gateway, **{each.key: each.values[0] for each in _OURS.requirements}}


def _slices(view: View, service: Service) -> list[EndpointSlice]:
    selector = selectors.from_labels({SERVICE_NAME: service.metadata.name, MANAGED_BY: _MANAGER})
    return view.matching(EndpointSlice, service.metadata.namespace, selector)


def _slice_writes(
    view: View, gateway: SurveyedGateway, service: Service, ports: Mapping[int, int], proxies: Sequence[Pod]
) -> Iterator[Write]:
    meta, stale = service.metadata, {each.metadata.name: each for each in _slices(view, service)}
    labels = {**_labels(meta.labels.get(GATEWAY_NAME, "")), SERVICE_NAME: meta.name, MANAGED_BY: _MANAGER}
    tcp_ports = tuple(
        SliceEndpointPort(name=_port_name(public), port=inner, protocol="TCP") for public, inner in ports.items()
    )
    for family in service.spec.ip_families or ("IPv4",):
        prefix = f"{meta.name}-{family.lower()}"
        contents = {prefix: (tcp_ports, tuple(endpoint for pod in proxies for endpoint in _endpoints(pod, family)))}
        for port, endpoints in udp.endpoint_groups(gateway, family):
            contents[f"{prefix}-{port.name}-{port.port}"] = (port,), endpoints
        for name, (slice_ports, endpoints) in contents.items():
            stale.pop(name, None)
            old = view.get(EndpointSlice, meta.namespace, name)
            if old is not None and not is_generated(old) and not is_controlled_by(old, meta.uid):
                raise AlreadyExists(f"an EndpointSlice named {name} already exists")
            own = old.metadata if old else ObjectMeta(name=name, namespace=meta.namespace)
            desired = EndpointSlice(
                metadata=replace(own, labels=labels, owner_references=(owner_reference(service),)),
                address_type=family,
                endpoints=endpoints,
                ports=slice_ports,
            )
            if desired != old:
                yield Update(desired) if old else Create(desired)
    yield from (Remove(each) for each in stale.values() if each.metadata.deletion_timestamp is None)


def _endpoints(pod: Pod, family: str) -> Iterator[Endpoint]:
    is_terminating = pod.metadata.deletion_timestamp is not None
    for address in [each.ip for each in pod.status.pod_ips] or [pod.status.pod_ip or ""]:
        if address and (":" in address) == (family == "IPv6"):
            yield Endpoint(
                addresses=(address,),
                conditions=EndpointConditions(
                    ready=pod.is_ready and not is_terminating, serving=pod.is_ready, terminating=is_terminating
                ),
                node_name=pod.spec.node_name,
                target_ref=ObjectReference(
                    kind="Pod", namespace=pod.metadata.namespace, name=pod.metadata.name, uid=pod.metadata.uid
                ),
            )


def _placement(spec: GatewaySpec, service: Service, proxies: Sequence[Pod]) -> GatewayPlacement:
    addresses, requested = load_balancer.addresses(service), requested_gateway_addresses(spec)
    condition = find_condition(service, load_balancer.CONDITION)
    message = condition.message if condition is not None and condition.status == "False" else ""
    if isinstance(requested, Fault):
        return GatewayPlacement(addresses, requested)
    if missing := [each for each in requested if each not in addresses]:
        text = message or (
            f"service {service.metadata.name} does not have address {missing[0]}; it can have one address per IP family"
        )
        return GatewayPlacement(addresses, Fault("AddressNotUsable", text))
    if message or not addresses:
        return GatewayPlacement(
            addresses, Fault("AddressNotAssigned", message or f"service {service.metadata.name} has no address yet")
        )
    return GatewayPlacement(addresses, None if any(pod.is_ready for pod in proxies) else NO_PROXY)
