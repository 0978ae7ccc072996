"""Serve UDP listeners through the Gateway's Service, because HAProxy does not proxy UDP. Pure.

Each UDP listener is a port of that Service, and its EndpointSlices list the ready endpoints of the route's backend. The
nodes' kernels then forward the datagrams directly to those pods.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from orchestr8.api.network.service import Endpoint, EndpointConditions, SliceEndpointPort
from orchestr8.master.ingress.gateway.survey import SurveyedGateway

_ENDPOINTS_MAX = 1000  # per EndpointSlice


def port_name(public: int) -> str:
    return f"udp-{public}"


def public_ports(gateway: SurveyedGateway) -> list[int]:
    return sorted(each.spec.port for each in gateway.accepted if each.spec.is_udp)


def endpoint_groups(gateway: SurveyedGateway, family: str) -> Iterator[tuple[SliceEndpointPort, tuple[Endpoint, ...]]]:
    """Yield the port and the endpoints of each EndpointSlice. A listener serves only its oldest route."""
    for listener in (each for each in gateway.accepted if each.spec.is_udp):
        rules = [rule for route in gateway.routes.get(listener, ()) for rule in route.rules.rules]
        backends = [backend for rule in rules[:1] for backend in rule.backends if backend.weight > 0]
        by_port: dict[int, list[Endpoint]] = defaultdict(list)
        for address, port in (each for backend in backends for each in backend.addresses):
            if (":" in address) == (family == "IPv6"):
                by_port[port].append(Endpoint(addresses=(address,), conditions=EndpointConditions(ready=True)))
        for port, endpoints in by_port.items():
            name = port_name(listener.spec.port)
            yield SliceEndpointPort(name=name, port=port, protocol="UDP"), tuple(endpoints[:_ENDPOINTS_MAX])
