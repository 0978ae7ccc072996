"""Builders of Services and EndpointSlices, and a helper that translates them to proxy ports."""

from __future__ import annotations

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.reservations import HostReservations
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
from orchestr8.worker.network import base
from orchestr8.worker.network.services import ports
from orchestr8.worker.network.services.endpoints import LocalNode

HERE = LocalNode(node_name="w1", zone="a", reserved=HostReservations(external_ranges=("0.0.0.0/0",)))


def service(
    name: str = "web", ip: str | None = "10.96.0.10", ports: tuple[ServicePort, ...] = (), **spec: object
) -> Service:
    ports = ports or (ServicePort(port=80, protocol="TCP"),)
    return Service(
        metadata=ObjectMeta(name=name, namespace="default"),
        spec=ServiceSpec(cluster_ip=ip, ports=ports, **spec),  # type: ignore[arg-type]
    )


def endpoint(
    ip: str, node: str = "w1", *, ready: bool | None = True, serving: bool = False, ending: bool = False
) -> Endpoint:
    conditions = EndpointConditions(ready=ready, serving=serving, terminating=ending)
    return Endpoint(addresses=(ip,), node_name=node, conditions=conditions)


def part(
    *endpoints: Endpoint, of: str = "web", port: int = 8080, port_name: str | None = None, protocol: str = "TCP",
    name: str = "web-1", address_type: str = "IPv4", namespace: str = "default",
) -> EndpointSlice:  # fmt: skip
    return EndpointSlice(
        metadata=ObjectMeta(name=name, namespace=namespace, labels={SERVICE_NAME: of}),
        address_type=address_type,
        endpoints=endpoints,
        ports=(SliceEndpointPort(name=port_name, port=port, protocol=protocol),),
    )


def translated(services: list[Service], slices: list[EndpointSlice]) -> tuple[base.ProxyPort, ...]:
    return ports.translate(services, slices, ports.ProxyState(HERE)).ports
