"""Tests of which endpoints get traffic, and which Services a node translates."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.meta import Condition, ObjectMeta, with_metadata
from orchestr8.api.network import load_balancer as balancer
from orchestr8.api.network.reservations import HostReservations
from orchestr8.api.network.service import (
    ClientIPConfig,
    Endpoint,
    EndpointConditions,
    EndpointHints,
    EndpointSlice,
    ForNode,
    ForZone,
    LoadBalancerIngress,
    LoadBalancerStatus,
    Service,
    ServicePort,
    ServiceStatus,
    SessionAffinityConfig,
)
from orchestr8.api.pods.container import Container, ContainerPort
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.worker.network import base
from orchestr8.worker.network.base import Backend
from orchestr8.worker.network.services import ports
from orchestr8.worker.network.services.endpoints import LocalNode
from tests.support.network.services.ports import HERE, endpoint, part, service, translated


def only(services: list[Service], slices: list[EndpointSlice]) -> base.ProxyPort:
    (result,) = translated(services, slices)
    return result


def ips(backends: tuple[Backend, ...]) -> list[str]:
    return [backend.ip for backend in backends]


def test_ready_endpoints_of_all_slices_become_backends() -> None:
    slices = [
        part(endpoint("10.70.1.5"), endpoint("10.70.1.6", ready=False), name="web-1"),
        part(endpoint("10.70.2.5", "w2"), endpoint("10.70.1.5"), name="web-2"),
        part(endpoint("10.70.2.9", "w2"), of="other"),
        part(endpoint("10.70.2.8", "w2"), namespace="elsewhere"),
        part(endpoint("fd00::1", "w2"), address_type="IPv6"),
    ]
    result = only([service()], slices)
    assert result.name == "default/web/80"
    assert result.backends == (Backend("10.70.1.5", 8080), Backend("10.70.2.5", 8080))
    assert result.local_backends == (Backend("10.70.1.5", 8080),)


def test_endpoint_without_a_ready_condition_is_ready() -> None:
    slices = [part(endpoint("10.70.1.5", ready=None), Endpoint(addresses=("10.70.1.6",)))]
    assert ips(only([service()], slices).backends) == ["10.70.1.5", "10.70.1.6"]


def test_terminating_endpoints_are_used_only_when_none_is_ready() -> None:
    ending = endpoint("10.70.1.5", ready=False, serving=True, ending=True)
    assert ips(only([service()], [part(ending)]).backends) == ["10.70.1.5"]
    assert ips(only([service()], [part(ending, endpoint("10.70.2.5", "w2"))]).backends) == ["10.70.2.5"]
    # For local traffic only endpoints on this node count. None is ready here, so the terminating one still serves.
    assert ips(only([service()], [part(ending, endpoint("10.70.2.5", "w2"))]).local_backends) == ["10.70.1.5"]
    assert only([service()], [part(endpoint("10.70.1.6", ready=False, ending=True))]).backends == ()


@pytest.mark.conformance("EndpointSlice, multiple IPs, multiple ports")
def test_ports_are_matched_by_name_and_protocol() -> None:
    named = (
        ServicePort(name="http", port=80, protocol="TCP", node_port=30080),
        ServicePort(name="dns", port=53, protocol="UDP"),
        ServicePort(name="dns-tcp", port=53, protocol="TCP"),
    )
    slices = [
        part(endpoint("10.70.1.5"), port_name="http", port=8080),
        part(endpoint("10.70.1.6"), port_name="dns", port=5353, protocol="UDP"),
        part(endpoint("10.70.1.7"), port_name="dns-tcp", port=5353, protocol="UDP"),
    ]
    result = {port.name: port for port in translated([service(ports=named)], slices)}
    assert result["default/web/http"].backends == (Backend("10.70.1.5", 8080),)
    assert result["default/web/http"].node_port == 30080
    assert result["default/web/dns"].backends == (Backend("10.70.1.6", 5353),)
    assert result["default/web/dns"].protocol == "udp"
    assert result["default/web/dns-tcp"].backends == ()


@pytest.mark.conformance("EndpointSlice, single IP, multiple ports")
def test_one_address_may_have_its_ports_in_several_slices() -> None:
    ports = (ServicePort(name="a", port=80, protocol="TCP"), ServicePort(name="b", port=81, protocol="TCP"))
    slices = [part(endpoint("10.70.1.5"), port_name=name, port=port) for name, port in (("a", 8080), ("b", 8081))]
    result = {port.name: port.backends for port in translated([service(ports=ports)], slices)}
    assert result == {f"default/web/{name}": (Backend("10.70.1.5", port),) for name, port in (("a", 8080), ("b", 8081))}


def test_headless_external_and_unaddressed_services_have_nothing_to_translate() -> None:
    services = [service(ip="None"), service(ip=""), service(ip=None), service(type="ExternalName", ip="10.96.0.9")]
    assert translated(services, [part(endpoint("10.70.1.5"))]) == ()


@pytest.mark.parametrize("label", ["service.kubernetes.io/headless", "service.kubernetes.io/service-proxy-name"])
def test_a_service_labelled_for_another_proxy_is_left_alone(label: str) -> None:
    assert translated([with_metadata(service(), labels={label: ""})], [part(endpoint("10.70.1.5"))]) == ()


def test_policies_and_affinity_come_from_the_spec_with_kubernetes_defaults() -> None:
    plain = only([service()], [])
    assert (plain.affinity_seconds, plain.external_local_only, plain.internal_local_only) == (0, False, False)
    sticky = only([service(session_affinity="ClientIP", external_traffic_policy="Local")], [])
    assert (sticky.affinity_seconds, sticky.external_local_only) == (10_800, True)
    config = SessionAffinityConfig(client_ip=ClientIPConfig(timeout_seconds=60))
    assert only([service(session_affinity="ClientIP", session_affinity_config=config)], []).affinity_seconds == 60
    assert only([service(internal_traffic_policy="Local")], []).internal_local_only


def test_entries_that_would_invalidate_the_table_are_skipped() -> None:
    bad = ["127.0.0.1", "169.254.1.1", "224.0.0.1", "0.0.0.0", "255.255.255.255", "not-an-address", "10.1.1.1; flush"]
    slices = [part(*map(endpoint, bad), endpoint("10.70.1.5")), part(endpoint("10.70.1.6"), port=70_000)]
    assert ips(only([service()], slices).backends) == ["10.70.1.5"]
    twins = [
        service("a", ports=(ServicePort(port=80, node_port=30080),)),
        service("b", ports=(ServicePort(port=80),)),
        service("c", ip="10.96.0.11", ports=(ServicePort(port=80, node_port=30080),)),
        service("d", ip="10.96.0.12", ports=(ServicePort(port=80, protocol="UDP", node_port=30080),)),
        service("e", ip="10.96.0.13", ports=(ServicePort(port=80, protocol="QUIC"), ServicePort(port=0))),
        service("f", ip="10.96.0.14", ports=(ServicePort(port=80, protocol="SCTP", node_port=30080),)),
    ]
    assert [port.name for port in translated(twins, [])] == ["default/a/80", "default/d/80", "default/f/80"]


def test_the_order_of_the_objects_does_not_matter() -> None:
    services = [service("a"), service("b", ip="10.96.0.11")]
    slices = [part(endpoint("10.70.1.5"), of="a"), part(endpoint("10.70.2.5"), endpoint("10.70.1.6"), of="b")]
    assert translated(services, slices) == translated(services[::-1], slices[::-1])


def balanced(name: str = "web", by: str = "", ips: tuple[str, ...] = ("10.77.0.222",), **spec: object) -> Service:
    made = service(name, type="LoadBalancer", **spec)
    reason = balancer.ANNOUNCED if by else "NodeAddresses"
    status = ServiceStatus(
        conditions=(Condition(type=balancer.CONDITION, status="True", reason=reason, message=by),),
        load_balancer=LoadBalancerStatus(ingress=tuple(LoadBalancerIngress(ip=ip, ip_mode="VIP") for ip in ips)),
    )
    return msgspec.structs.replace(made, status=status)


def test_load_balancer_addresses_are_restricted_by_source_ranges() -> None:
    result = only([balanced(external_ips=("10.77.0.5",))], [])
    assert (result.external_ips, result.restricted_ips) == (("10.77.0.5", "10.77.0.222"), ())
    result = only([balanced(external_ips=("10.77.0.5",), load_balancer_source_ranges=("10.77.0.0/24", "bad"))], [])
    assert (result.external_ips, result.restricted_ips) == (("10.77.0.5",), ("10.77.0.222",))
    assert result.source_ranges == ("10.77.0.0/24",)
    assert only([service(external_ips=("127.0.0.1", "fd00::1"))], []).external_ips == ()


def test_external_ip_cannot_take_another_services_traffic() -> None:
    thief = service("a", external_ips=("10.96.0.11", "10.77.0.9"))
    result = translated(
        [thief, service("b", ip="10.96.0.11"), service("c", "10.96.0.12", external_ips=("10.77.0.9",))], []
    )
    assert [(port.cluster_ip, port.external_ips) for port in result] == [
        ("10.96.0.10", ("10.77.0.9",)),
        ("10.96.0.11", ()),
        ("10.96.0.12", ()),
    ]


def test_node_announces_only_the_addresses_assigned_to_it() -> None:
    services = [balanced("a", "w1"), balanced("b", "w2", ("10.77.0.223",)), balanced("c"), service("d")]
    translation = ports.translate(services, [], ports.ProxyState(HERE))
    assert ports.announced_addresses(translation) == ("10.77.0.222",)


def test_a_health_check_counts_the_ready_endpoints_of_this_node() -> None:
    local = balanced(external_traffic_policy="Local", health_check_node_port=32_000)
    slices = [part(endpoint("10.70.1.5"), endpoint("10.70.1.6", ready=False), endpoint("10.70.2.5", "w2"))]
    (check,) = ports.health_checks(ports.translate([local], slices, ports.ProxyState(HERE)))
    assert (check.port, check.namespace, check.service, check.endpoints) == (32_000, "default", "web", 1)
    assert ports.health_checks(ports.translate([balanced()], slices, ports.ProxyState(HERE))) == ()


def hinted(ip: str, node: str, *, zones: tuple[str, ...] = (), nodes: tuple[str, ...] = ()) -> Endpoint:
    hints = EndpointHints(
        for_zones=tuple(ForZone(name=zone) for zone in zones), for_nodes=tuple(ForNode(name=name) for name in nodes)
    )
    return msgspec.structs.replace(endpoint(ip, node), hints=hints)


def test_topology_hints_apply_only_if_all_endpoints_have_them() -> None:
    node, near, far = (
        hinted("10.70.1.5", "w1", zones=("a",), nodes=("w1",)),
        hinted("10.70.2.5", "w2", zones=("a",), nodes=("w2",)),
        hinted("10.70.3.5", "w3", zones=("b",), nodes=("w3",)),
    )
    assert ips(only([service()], [part(node, near, far)]).backends) == ["10.70.1.5"]
    assert ips(only([service()], [part(near, far)]).backends) == ["10.70.2.5"]
    assert ips(only([service()], [part(far)]).backends) == ["10.70.3.5"]
    unready = msgspec.structs.replace(near, conditions=EndpointConditions(ready=False))
    assert ips(only([service()], [part(unready, far)]).backends) == ["10.70.3.5"], "none of its zone is ready"
    plain = endpoint("10.70.4.5", "w4")
    assert ips(only([service()], [part(near, far, plain)]).backends) == ["10.70.2.5", "10.70.3.5", "10.70.4.5"]


def test_a_masters_host_bypasses_external_ips_that_no_operator_assigned() -> None:
    def bypassed(node_name: str, allowed: str) -> tuple[str, ...]:
        reserved = HostReservations(
            nodes=frozenset({"10.0.0.2"}), master_nodes=frozenset({"both"}), external_ranges=(allowed,)
        )
        state = ports.ProxyState(LocalNode(node_name=node_name, reserved=reserved))
        (result,) = ports.translate([service(external_ips=("10.0.0.2", "10.0.0.3"))], [], state).ports
        return result.bypassed_ips

    assert bypassed("both", "0.0.0.0/0") == ("10.0.0.3",)
    assert bypassed("both", "10.0.0.0/24") == bypassed("w1", "0.0.0.0/0") == ()


def test_reserved_host_and_master_addresses_are_never_translated() -> None:
    reserved = HostReservations(
        nodes=frozenset({"10.0.0.2"}), masters=frozenset({"10.0.0.1"}), external_ranges=("10.0.0.0/24",)
    )
    node = LocalNode(node_name="w1", reserved=reserved)

    def reached(port: int, *ips: str, **more: object) -> tuple[str, ...]:
        ingress = tuple(LoadBalancerIngress(ip=ip) for ip in ips)
        both = msgspec.structs.replace(
            service(type="LoadBalancer", external_ips=ips, ports=(ServicePort(port=port, node_port=port),), **more),
            status=ServiceStatus(load_balancer=LoadBalancerStatus(ingress=ingress)),
        )
        (result,) = ports.translate([both], [], ports.ProxyState(node)).ports
        assert result.node_port == (0 if port == 7443 else port)
        return (*result.external_ips, *result.restricted_ips)

    assert reached(7443, "10.0.0.1", "10.0.0.2", "10.0.0.3") == ("10.0.0.3",)
    assert reached(80, "10.0.0.1", "10.0.0.2") == ("10.0.0.2",)
    assert reached(7443, "10.0.0.2", load_balancer_source_ranges=("10.0.0.0/8",)) == ()
    outside = service(external_ips=("192.0.2.1",))
    (result,) = ports.translate([outside], [], ports.ProxyState(node)).ports
    assert result.external_ips == (), "in no range that the cluster allows"
    assert ports.translate([service(ip="10.0.0.1")], [], ports.ProxyState(node)).ports == ()


def test_host_port_maps_from_all_addresses_or_its_host_ip() -> None:
    def pod(*wanted: ContainerPort, **spec: object) -> Pod:
        container = Container(name="c", ports=wanted)
        return Pod(
            metadata=ObjectMeta(name="p", namespace="d", uid="u-1"), spec=PodSpec(containers=(container,), **spec)
        )  # type: ignore[arg-type]

    anywhere = ContainerPort(container_port=80, host_port=8080, protocol="TCP")
    named = ContainerPort(container_port=53, host_port=53, host_ip="10.77.0.11", protocol="UDP")
    addresses = {"u-1": ("10.70.1.5", "fd70::5")}
    result = ports.host_ports([pod(anywhere, named, ContainerPort(container_port=81))], addresses, HostReservations())
    assert [(p.family, p.node_port, p.external_ips, p.protocol, p.backends[0].ip) for p in result] == [
        ("IPv4", 8080, (), "tcp", "10.70.1.5"),
        ("IPv4", 0, ("10.77.0.11",), "udp", "10.70.1.5"),
        ("IPv6", 8080, (), "tcp", "fd70::5"),
    ]
    assert all(port.external_local_only for port in result)
    for number, protocol in ((22, "TCP"), (6443, "TCP"), (7443, None)):
        own = ContainerPort(container_port=80, host_port=number, protocol=protocol)
        assert ports.host_ports([pod(own)], addresses, HostReservations()) == (), (
            "a stored pod takes no port of the host itself"
        )
    assert ports.host_ports([pod(anywhere, host_network=True)], addresses, HostReservations()) == ()
    assert ports.host_ports([pod(anywhere)], {}, HostReservations()) == (), "it has no address yet"


def test_longest_pod_name_fits_a_chain_name() -> None:
    port = ContainerPort(container_port=80, host_port=65535, host_ip="fd00:1111:2222:3333:4444:5555:6666:7777")
    meta = ObjectMeta(name="p" * 253, namespace="n" * 63, uid="0" * 36)
    long = Pod(metadata=meta, spec=PodSpec(containers=(Container(name="c", ports=(port,)),)))
    (result,) = ports.host_ports([long], {meta.uid: ("fd70::5",)}, HostReservations())
    assert len(result.name) <= 253, "with its letter and _ the kernel takes 255, and else refuses the whole table"


def test_unchanged_ports_are_reused_from_the_previous_translation() -> None:
    services, slices = [service("a"), service("b", ip="10.96.0.11")], [part(endpoint("10.70.1.5"), of="a")]
    before = ports.translate(services, slices, ports.ProxyState(HERE))
    after = ports.translate(services, [*slices, part(endpoint("10.70.1.6"), of="b")], before)
    assert after.ports[0] is before.ports[0]
    assert ips(after.ports[1].backends) == ["10.70.1.6"]
    assert ports.translate(services[:1], slices, after).ports == before.ports[:1]


def test_kube_dns_routes_to_this_node_unless_it_has_endpoints() -> None:
    def backends(selector: dict[str, str], *slices: EndpointSlice) -> tuple[Backend, ...]:
        dns = service("kube-dns", ports=(ServicePort(port=53),), selector=selector)
        return only([with_metadata(dns, namespace="kube-system")], list(slices)).backends

    assert backends({}) == (Backend("169.254.1.1", 53),)
    assert backends({"k8s-app": "kube-dns"}) == ()
    theirs = part(endpoint("10.70.1.5"), of="kube-dns", namespace="kube-system", port=53)
    assert backends({}, theirs) == (Backend("10.70.1.5", 53),)
