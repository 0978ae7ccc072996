"""Tests of TCPRoute with real HAProxy, and of the Service and EndpointSlices that implement UDPRoute."""

from __future__ import annotations

import socket

import pytest

from orchestr8.api.network.service import EndpointSlice
from tests.support.ingress.gateway.fixtures import own_address, service
from tests.support.ingress.gateway.manifests import backend, core, gateway, grant, listener, ref, route, rule

conformance = pytest.mark.conformance
RESOLVED = {"Accepted": "Accepted", "ResolvedRefs": "ResolvedRefs"}
POD_ADDRESSES = {"dns": "10.70.1.2", "second": "10.70.1.3", "other/far-dns": "10.70.1.4"}  # never dialled


def tcp(port):
    return listener(f"tcp-{port}", port=port, protocol="TCP")


def udp(port):
    return listener(f"udp-{port}", port=port, protocol="UDP")


def tcp_route(*backends, **more):
    return route(rule([backend(each) if isinstance(each, str) else each for each in backends]), kind="TCPRoute", **more)


def udp_route(*names, **more):
    return route(rule([backend(name, 53) for name in names]), kind="UDPRoute", **more)


def pods_of(name, address, *, ready=True):
    part = core("EndpointSlice", name, apiVersion="discovery.k8s.io/v1", addressType="IPv4")
    part["metadata"]["labels"] = {"kubernetes.io/service-name": name.rpartition("/")[2]}
    ports = [{"name": "tcp", "port": 1053}, {"name": "udp", "port": 5353, "protocol": "UDP"}]
    return part | {"ports": ports, "endpoints": [{"addresses": [address], "conditions": {"ready": ready}}]}


@pytest.fixture
def udp_targets(lab):
    """Create DNS Services, and return a function that returns the endpoint behind each UDP port of the Gateway."""
    ports = [{"name": "tcp", "port": 53}, {"name": "udp", "port": 53, "protocol": "UDP"}]
    for name, address in POD_ADDRESSES.items():
        lab.apply(core("Service", name, spec={"ports": ports}), pods_of(name, address))

    def targets():
        ports = lab.get("Service", "main-orchestr8")["spec"]["ports"]
        public = {each["name"]: each["port"] for each in ports if each["protocol"] == "UDP"}
        return {
            public[port.name]: f"{endpoint.addresses[0]}:{port.port}"
            for part in lab.view.list(EndpointSlice, "default")
            if part.metadata.labels["kubernetes.io/service-name"] == "main-orchestr8"
            for port in part.ports
            if port.protocol == "UDP"
            for endpoint in part.endpoints
        }

    return targets


@conformance("TCPRouteParentRefAttachAll", "TCPRouteParentRefPortAndSectionName", "TCPRouteMultipleRoutesAttachment")
def test_each_tcp_listener_serves_its_oldest_route(lab):
    lab.apply(gateway(tcp(1), tcp(2), tcp(3)))
    assert lab.reaches(port=1) == "closed"
    lab.apply(
        tcp_route("v1", name="by-name", parents=["main#tcp-1"]),
        tcp_route("v2", name="by-port", parents=[ref("main", port=2)]),
        tcp_route("v3", name="all"),
    )
    assert [lab.reaches(port=port) for port in (1, 2, 3)] == ["v1", "v2", "v3"]
    assert [each["routes"] for each in lab.listeners().values()] == [2, 2, 1]
    assert lab.parents("all", "TCPRoute") == [RESOLVED]
    lab.delete("TCPRoute", "by-name")
    assert lab.reaches(port=1) == "v3"


def test_server_can_speak_first(lab):
    address = own_address()
    with socket.create_server((address, 2222)) as server:
        server.settimeout(60)
        lab.apply(service("ssh", address, {"port": 2222}), gateway(tcp(22)), tcp_route(backend("ssh", 2222)))
        with lab.proxy.connect(lab.port(22)) as client, server.accept()[0] as accepted:
            accepted.sendall(b"hello")
            assert client.recv(5) == b"hello"


@conformance("TCPRouteWeightedRouting")
def test_tcp_connections_are_split_by_weight(lab):
    lab.apply(gateway(tcp(1)), tcp_route(backend("v1", weight=70), backend("v2", weight=30), backend("v3", weight=0)))
    reached = lab.reaches(*["/"] * 100, port=1).split()
    assert set(reached) == {"v1", "v2"} and 65 <= reached.count("v1") <= 75


@conformance(
    "TCPRouteInvalidBackendRefNonexistent", "TCPRouteInvalidCrossNamespaceBackendRef", "TCPRouteReferenceGrant"
)
def test_tcp_connections_are_closed_until_the_backend_resolves(lab):
    lab.apply(gateway(tcp(1)))
    for name, reason in (("missing", "BackendNotFound"), ("other/far", "RefNotPermitted")):
        lab.apply(tcp_route(name))
        assert lab.parents(kind="TCPRoute") == [{**RESOLVED, "ResolvedRefs": f"not {reason}"}]
        assert lab.reaches(port=1) == "closed"
    lab.apply(grant("other/tcp", "TCPRoute", "Service"))
    assert lab.reaches(port=1) == "far"


@conformance("TCPRouteInvalidNonTCPListener", "UDPRouteNotAllowedByListeners")
def test_routes_attach_only_to_listeners_of_their_protocol(lab):
    lab.apply(gateway(), tcp_route("v1"), udp_route("v1"))
    for kind in ("TCPRoute", "UDPRoute"):
        assert lab.parents(kind=kind)[0]["Accepted"] == "not NotAllowedByListeners"


def test_tcp_and_udp_listeners_need_an_address_pool(lab):
    lab.configure(gateway={"enabled": True})
    lab.apply(gateway(tcp(1), udp(1)))
    assert [each["Accepted"] for each in lab.listeners().values()] == ["not PortUnavailable"] * 2


@conformance(
    "UDPRouteParentRefAttachAllListeners", "UDPRouteParentRefPortAndSectionName", "UDPRouteMultipleRoutesAttachment"
)
def test_each_udp_listener_follows_the_ready_pods_of_its_oldest_route(lab, udp_targets):
    lab.apply(gateway(tcp(53), udp(53), udp(54), udp(55)), tcp_route("v1"))
    lab.apply(
        udp_route("dns", parents=["main#udp-53"]),
        udp_route("dns", name="by-port", parents=[ref("main", port=54)]),
        udp_route("second", name="all"),
    )
    assert udp_targets() == {53: "10.70.1.2:5353", 54: "10.70.1.2:5353", 55: "10.70.1.3:5353"}
    assert lab.reaches(port=53) == "v1" and lab.parents("all", "UDPRoute") == [RESOLVED]
    lab.apply(pods_of("dns", "10.70.1.9"), pods_of("second", "10.70.1.3", ready=False))
    assert udp_targets() == {53: "10.70.1.9:5353", 54: "10.70.1.9:5353"}


def test_traffic_policy_is_local_unless_there_is_a_udp_listener(lab):
    for listeners, policy in (([tcp(1)], "Local"), ([tcp(1), udp(1)], "Cluster"), ([tcp(1)], "Local")):
        lab.apply(gateway(*listeners))
        spec = lab.get("Service", "main-orchestr8")["spec"]
        assert (spec["externalTrafficPolicy"], "healthCheckNodePort" in spec) == (policy, policy == "Local")


@conformance(
    "UDPRouteInvalidBackendRefNonexistent", "UDPRouteInvalidCrossNamespaceBackendRef", "UDPRouteReferenceGrant"
)
def test_udp_listener_has_no_endpoints_until_the_backend_resolves(lab, udp_targets):
    lab.apply(gateway(udp(53)), route(rule("v1"), kind="UDPRoute"))
    assert lab.parents(kind="UDPRoute")[0]["ResolvedRefs"] == "not UnsupportedProtocol"
    for name, reason in (("missing", "BackendNotFound"), ("other/far-dns", "RefNotPermitted")):
        lab.apply(udp_route(name))
        assert (lab.parents(kind="UDPRoute"), udp_targets()) == ([{**RESOLVED, "ResolvedRefs": f"not {reason}"}], {})
    lab.apply(grant("other/udp", "UDPRoute", "Service"))
    assert udp_targets() == {53: "10.70.1.4:5353"}
    lab.apply(udp_route("dns", "second"))
    assert (lab.parents(kind="UDPRoute")[0]["Accepted"], udp_targets()) == ("not UnsupportedValue", {})
