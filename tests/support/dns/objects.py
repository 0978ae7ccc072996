"""Builders of Services and EndpointSlices as a node receives them."""

from __future__ import annotations

from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.network.service import (
    Endpoint,
    EndpointConditions,
    EndpointSlice,
    Service,
    ServicePort,
    ServiceSpec,
    SliceEndpointPort,
)

Objects = dict[tuple[str, str, str], Object]


def service(name: str, *ips: str, namespace: str = "default", ports: tuple[ServicePort, ...] = ()) -> Service:
    """Return a Service, which is headless without an address."""
    spec = ServiceSpec(cluster_ip=ips[0] if ips else "None", cluster_ips=ips or ("None",), ports=ports)
    return Service(metadata=ObjectMeta(name=name, namespace=namespace), spec=spec)


def external(name: str, host: str) -> Service:
    spec = ServiceSpec(type="ExternalName", external_name=host)
    return Service(metadata=ObjectMeta(name=name, namespace="default"), spec=spec)


def endpoint(ip: str, hostname: str | None = None, ready: bool | None = True) -> Endpoint:
    return Endpoint(addresses=(ip,), hostname=hostname, conditions=EndpointConditions(ready=ready))


def slice_of(
    service_name: str,
    *endpoints: Endpoint,
    ports: tuple[SliceEndpointPort, ...] = (),
    name: str = "",
    namespace: str = "default",
) -> EndpointSlice:
    family = "IPv6" if endpoints and ":" in endpoints[0].addresses[0] else "IPv4"
    return EndpointSlice(
        metadata=ObjectMeta(
            name=name or f"{service_name}-1",
            namespace=namespace,
            labels={"kubernetes.io/service-name": service_name},
        ),
        address_type=family,
        endpoints=endpoints,
        ports=ports,
    )


def known(*objects: Object) -> Objects:
    return {(obj.kind, obj.metadata.namespace, obj.metadata.name): obj for obj in objects}
