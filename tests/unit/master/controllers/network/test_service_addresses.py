from __future__ import annotations

from ipaddress import IPv4Network

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.cluster.network_settings import NetworkSettings
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.ip_addresses import IPAddress, IPAddressSpec, ParentReference
from orchestr8.api.network.service import Service, ServicePort, ServiceSpec
from orchestr8.errors import Invalid
from orchestr8.master.controllers.network import node_ipam, service_addresses
from orchestr8.master.controllers.network.service_addresses import affected
from orchestr8.master.controllers.network.service_ranges import ServiceRanges
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING
from tests.support.controllers.cluster import World, node

RANGES = ServiceRanges.parse("10.96.0.0/16", "30000-32767", "10.70.0.0/16")
ALL_NODES = Key("Node", "", "")


def service(name="web", *ports, **spec):
    ports = ports or (ServicePort(port=80),)
    return apply_defaults(
        Service(metadata=ObjectMeta(name=name, namespace="default"), spec=ServiceSpec(ports=ports, **spec))
    )


def allocate(wanted, others, ranges):
    """Allocate addresses for ``wanted`` as the API server would, given the existing Services ``others``."""
    world = World()
    for each in others:
        world.put(each)
    return service_addresses.allocate(wanted, world.view, ranges)


def test_a_service_gets_an_address_of_the_upper_part_of_the_range():
    spec = allocate(service(), [], RANGES).spec
    assert spec.cluster_ips == (spec.cluster_ip,)
    assert spec.cluster_ip.startswith("10.96.") and not spec.cluster_ip.startswith("10.96.0.")


def test_allocation_is_deterministic_and_skips_used_addresses():
    first = allocate(service(), [], RANGES)
    assert allocate(service(), [], RANGES) == first
    assert allocate(service(), [first], RANGES).spec.cluster_ip != first.spec.cluster_ip


@pytest.mark.parametrize("spec", [{"cluster_ip": "None"}, {"type": "ExternalName", "external_name": "example.org"}])
def test_a_headless_service_and_an_external_name_get_no_address(spec):
    assert allocate(service(**spec), [], RANGES).spec.cluster_ip == spec.get("cluster_ip")


def test_node_ports_are_given_to_each_port_of_a_node_port_service():
    wanted = service("web", ServicePort(port=80, name="a"), ServicePort(port=81, name="b"), type="NodePort")
    numbers = [port.node_port for port in allocate(wanted, [], RANGES).spec.ports]
    assert len(set(numbers)) == 2
    assert all(30_000 <= number <= 32_767 for number in numbers)


DUAL = RANGES.with_ipv6("fd00:96::/112")


def ip_spec(ranges=DUAL, **spec):
    return allocate(service(**spec), [], ranges).spec


def test_service_gets_an_address_for_each_requested_ip_family():
    both = ip_spec(ip_family_policy="PreferDualStack")
    assert both.ip_families == ("IPv4", "IPv6")
    assert (both.cluster_ip, both.cluster_ips[1][:7]) == (both.cluster_ips[0], "fd00:96")
    turned = ip_spec(ip_family_policy="RequireDualStack", ip_families=("IPv6",))
    assert turned.ip_families == ("IPv6", "IPv4")
    assert turned.cluster_ip.startswith("fd00:96:")
    six = ip_spec(ip_families=("IPv6",))
    assert six.cluster_ips == (six.cluster_ip,) and six.cluster_ip.startswith("fd00:96:")
    asked = ip_spec(cluster_ips=("fd00:96::7",), cluster_ip="fd00:96::7")
    assert (asked.ip_families, asked.cluster_ip) == (("IPv6",), "fd00:96::7")
    headless = ip_spec(cluster_ip="None", ip_family_policy="PreferDualStack")
    assert (headless.ip_families, headless.cluster_ips) == (("IPv4", "IPv6"), ("None",))


def test_without_ipv6_prefer_dual_stack_falls_back_and_require_fails():
    assert ip_spec(RANGES, ip_family_policy="PreferDualStack").ip_families == ("IPv4",)
    for desired in ({"ip_family_policy": "RequireDualStack"}, {"ip_families": ("IPv6",)}):
        with pytest.raises(Invalid, match="serviceCIDRv6"):
            ip_spec(RANGES, **desired)


def test_switching_to_single_stack_keeps_the_primary_address():
    both = allocate(service(ip_family_policy="PreferDualStack"), [], DUAL)
    single = msgspec.structs.replace(both, spec=msgspec.structs.replace(both.spec, ip_family_policy="SingleStack"))
    spec = allocate(single, [], DUAL).spec
    assert (spec.cluster_ips, spec.ip_families) == ((both.spec.cluster_ip,), ("IPv4",))


def test_health_check_node_port_requires_local_traffic_policy():
    wanted = service(type="LoadBalancer", external_traffic_policy="Local")
    spec = allocate(wanted, [], RANGES).spec
    assert 30_000 <= spec.health_check_node_port <= 32_767
    assert spec.health_check_node_port != spec.ports[0].node_port
    other = allocate(
        service("other", type="LoadBalancer", external_traffic_policy="Local"), [allocate(wanted, [], RANGES)], RANGES
    )
    assert other.spec.health_check_node_port != spec.health_check_node_port
    assert allocate(service(type="LoadBalancer"), [], RANGES).spec.health_check_node_port is None


def test_load_balancer_can_opt_out_of_node_ports():
    spec = allocate(service(type="LoadBalancer", allocate_load_balancer_node_ports=False), [], RANGES).spec
    assert spec.ports[0].node_port is None


def test_requested_address_and_node_port_are_kept():
    wanted = service("web", ServicePort(port=80, node_port=30_080), type="NodePort", cluster_ip="10.96.0.10")
    spec = allocate(wanted, [], RANGES).spec
    assert (spec.cluster_ip, spec.ports[0].node_port) == ("10.96.0.10", 30_080)


def test_changing_the_service_type_releases_its_node_ports():
    wanted = service("web", ServicePort(port=80, node_port=30_080))
    assert allocate(wanted, [], RANGES).spec.ports[0].node_port is None


HOLDER = allocate(
    service("holder", ServicePort(port=80, node_port=30_080), type="NodePort", cluster_ip="10.96.0.10"), [], RANGES
)


@pytest.mark.parametrize(
    ("wanted", "field", "complaint"),
    [
        (service(cluster_ip="10.96.0.10"), "spec.clusterIP", "already allocated"),
        (service(cluster_ip="10.97.0.1"), "spec.clusterIP", "not in the service range"),
        (service(cluster_ip="10.96.0.0"), "spec.clusterIP", "not in the service range"),
        (service(cluster_ip="web"), "spec.clusterIP", "not an IPv4 address"),
        (service("w", ServicePort(port=1, node_port=30_080), type="NodePort"), "spec.ports[0].nodePort", "already"),
        (service("w", ServicePort(port=1, node_port=80), type="NodePort"), "spec.ports[0].nodePort", "valid range"),
    ],
)
def test_invalid_request_is_rejected_with_the_field_name(wanted, field, complaint):
    with pytest.raises(Invalid, match=complaint) as caught:
        allocate(wanted, [HOLDER], RANGES)
    assert caught.value.causes[0].field == field


def test_two_services_can_share_a_node_port_across_protocols():
    wanted = service("dns", ServicePort(port=53, node_port=30_080, protocol="UDP"), type="NodePort")
    assert allocate(wanted, [HOLDER], RANGES).spec.ports[0].node_port == 30_080


@given(st.integers(28, 30), st.integers(0, 20))
def test_every_address_is_allocated_once_until_the_range_is_full(prefix, seed):
    ranges = ServiceRanges({"IPv4": IPv4Network(f"10.96.0.0/{prefix}")}, 30_000, 30_001, "10.70.0.0/16")
    given_out = []
    for number in range(2 ** (32 - prefix) - 2):
        given_out.append(allocate(service(f"s{seed}-{number}"), given_out, ranges))
    addresses = {each.spec.cluster_ip for each in given_out}
    assert len(addresses) == len(given_out)
    with pytest.raises(Invalid, match="is full"):
        allocate(service("one-more"), given_out, ranges)


def test_older_service_wins_an_address_conflict():
    world = World()
    first = world.put(allocate(service("b-first"), [], RANGES))
    world.seconds += 10
    world.put(service("a-second", cluster_ip=first.spec.cluster_ip))
    assert not world.step(service_addresses.decide, Key("Service", "default", "b-first"), RANGES).writes
    plan = world.step(service_addresses.decide, Key("Service", "default", "a-second"), RANGES)
    assert world.get(Service, "b-first").spec.cluster_ip == first.spec.cluster_ip
    assert world.get(Service, "a-second").spec.cluster_ip not in (first.spec.cluster_ip, None)
    assert [note.reason for note in plan.events] == ["AddressConflict"]


def test_valid_services_are_left_alone():
    world = World()
    world.put(allocate(service("a"), [], RANGES))
    world.put(service("b", cluster_ip="None"))
    for key in service_addresses.all_keys(world.view):
        assert service_addresses.decide(world.view, key, world.now, RANGES) == NOTHING


@given(st.randoms(use_true_random=False))
@settings(max_examples=30)
def test_conflicts_resolve_in_any_order_and_the_oldest_service_wins(rng):
    """Reconcile only the keys that each change affects, as the loop does."""
    world, asked = World(), {}
    ranges = ServiceRanges({"IPv4": IPv4Network("10.96.0.0/28")}, 30_000, 30_011, "10.70.0.0/16")
    for number in range(10):
        port = ServicePort(port=80, node_port=rng.choice((None, 30_001, 30_002)))
        wanted = service(f"s{number}", port, type="NodePort", cluster_ip=rng.choice((None, "10.96.0.1", "10.96.0.2")))
        world.seconds += 1
        world.put(wanted)
        asked[wanted.metadata.name] = (wanted.spec.cluster_ip, port.node_port)
    seen, keys = 0, []
    while world.state.revision > seen or keys:
        changes = world.state.since(seen)
        seen = world.state.revision
        keys = list(dict.fromkeys([*keys, *(key for each in changes for key in affected(each, world.view))]))
        if keys:
            world.step(service_addresses.decide, keys.pop(rng.randrange(len(keys))), ranges)
    specs = {each.metadata.name: each.spec for each in world.list(Service)}
    assert len({each.cluster_ip for each in specs.values()} - {None}) == len(specs)
    assert len({each.ports[0].node_port for each in specs.values()} - {None}) == len(specs)
    for address in ("10.96.0.1", "10.96.0.2"):
        first = next((name for name, (ip, _) in asked.items() if ip == address), None)
        assert first is None or specs[first].cluster_ip == address
    for number in (30_001, 30_002):
        first = next((name for name, (_, port) in asked.items() if port == number), None)
        assert first is None or specs[first].ports[0].node_port == number


def test_new_service_requeues_only_itself_and_conflicting_services():
    world = World()
    for number in range(5):
        world.put(allocate(service(f"s{number}"), world.list(Service), RANGES))
    holder = world.get(Service, "s3")
    world.put(service("new", cluster_ip=holder.spec.cluster_ip))
    (change,) = world.state.since(world.state.revision - 1)
    assert {key.name for key in affected(change, world.view)} == {"new", "s3"}


def test_enabling_ipv6_requeues_existing_services():
    world = World()
    world.put(allocate(service("web", ip_family_policy="PreferDualStack"), [], RANGES))
    network = NetworkSettings(service_cidr_v6="fd00:96::/112")
    world.put(ClusterSettings(metadata=ObjectMeta(name="cluster"), spec=ClusterSettingsSpec(network=network)))
    (change,) = world.state.since(world.state.revision - 1)
    (key,) = affected(change, world.view)
    world.settle(service_addresses.decide, key, RANGES)
    assert world.get(Service, "web").spec.ip_families == ("IPv4", "IPv6")


def test_each_node_gets_and_keeps_its_own_pod_cidr():
    world = World()
    for name in ("n1", "n2", "n3"):
        world.put(node(name))
    world.settle(node_ipam.decide, ALL_NODES, "10.70.0.0/22")
    before = {each.metadata.name: each.spec.pod_cidr for each in world.list(Node)}
    assert before == {"n1": "10.70.0.0/24", "n2": "10.70.1.0/24", "n3": "10.70.2.0/24"}
    assert world.get(Node, "n1", "").spec.pod_cidrs == ("10.70.0.0/24",)
    world.remove(world.get(Node, "n1", ""))
    world.put(node("n4"))
    world.settle(node_ipam.decide, ALL_NODES, "10.70.0.0/22")
    after = {each.metadata.name: each.spec.pod_cidr for each in world.list(Node)}
    assert after == {"n2": "10.70.1.0/24", "n3": "10.70.2.0/24", "n4": "10.70.0.0/24"}


def test_released_pod_cidrs_are_reused_last_and_oldest_first():
    """The pods of a node that was only partitioned keep running with their IP addresses."""
    world = World()
    world.put(ClusterSettings(metadata=ObjectMeta(name="cluster")))

    def joins(name: str) -> str:
        world.put(node(name))
        world.settle(node_ipam.decide, ALL_NODES, "10.70.0.0/22")
        return world.get(Node, name, "").spec.pod_cidr

    def leaves(name: str) -> None:
        world.remove(world.get(Node, name, ""))

    assert [joins(name) for name in ("n1", "n2")] == ["10.70.0.0/24", "10.70.1.0/24"]
    leaves("n2")
    assert joins("n3") == "10.70.2.0/24"
    leaves("n1")
    assert joins("n4") == "10.70.3.0/24"
    assert joins("n5") == "10.70.1.0/24", "longer unused than the first"
    assert joins("n6") == "10.70.0.0/24"


def test_enabling_ipv6_adds_a_second_pod_cidr_to_nodes():
    world = World()
    world.put(node("n1"))
    world.settle(node_ipam.decide, ALL_NODES, "10.70.0.0/22")
    network = NetworkSettings(pod_cidr_v6="fd00:70::/48")
    wanted = ClusterSettings(metadata=ObjectMeta(name="cluster"), spec=ClusterSettingsSpec(network=network))
    world.put(wanted)
    world.put(node("n2"))
    world.settle(node_ipam.decide, ALL_NODES, "10.70.0.0/22")
    assert world.get(Node, "n1", "").spec.pod_cidrs == ("10.70.0.0/24", "fd00:70::/64")
    assert world.get(Node, "n2", "").spec.pod_cidrs == ("10.70.1.0/24", "fd00:70:0:1::/64")
    assert not world.step(node_ipam.decide, ALL_NODES, "10.70.0.0/22").writes


def test_exhausted_pod_cidr_is_reported_as_an_event():
    world = World()
    for name in ("n1", "n2"):
        world.put(node(name))
    plan = world.step(node_ipam.decide, ALL_NODES, "10.70.0.0/24")
    assert [(note.regarding.metadata.name, note.reason) for note in plan.events] == [("n2", "CIDRNotAvailable")]


def test_address_reserved_by_a_foreign_ipaddress_is_not_allocated():
    world, first = World(), allocate(service(), [], RANGES).spec.cluster_ip
    parent = ParentReference(group="example.com", resource="gateways", name="north")
    world.put(IPAddress(metadata=ObjectMeta(name=first), spec=IPAddressSpec(parent_ref=parent)))
    assert service_addresses.allocate(service(), world.view, RANGES).spec.cluster_ip != first
    with pytest.raises(Invalid, match="provided IP is already allocated"):
        service_addresses.allocate(service(cluster_ip=first), world.view, RANGES)
    holder = world.put(service(cluster_ip=first))  # created before its own IPAddress was published
    assert service_addresses.allocate(holder, world.view, RANGES).spec.cluster_ip == first
