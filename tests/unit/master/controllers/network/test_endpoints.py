from __future__ import annotations

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.network.service import Endpoints, EndpointSlice, Service, ServicePort, ServiceSpec
from orchestr8.api.pods.pod import Container, ContainerPort, Pod
from orchestr8.api.pods.status import PodIP
from orchestr8.master.controllers.network import endpoint_slices, endpoints
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World, node, pod

WEB = Key("Service", "default", "web")


def service(**spec):
    values = {"selector": {"app": "web"}, "ports": (ServicePort(port=80, target_port=8080),), **spec}
    return Service(metadata=ObjectMeta(name="web", namespace="default"), spec=ServiceSpec(**values))


def running(world, name, ready=True, **meta):
    return world.set_ready(world.put(pod(name, on="n1", **meta)), ready=ready)


def settle(world):
    world.settle(endpoints.decide, WEB)


def conditions(world):
    """Map each pod name to (ready, serving, terminating), across all slices."""
    return {
        each.target_ref.name: (each.conditions.ready, each.conditions.serving, each.conditions.terminating)
        for part in world.list(EndpointSlice)
        for each in part.endpoints
    }


@pytest.mark.conformance("EndpointSlice, creation/deletion")
def test_a_ready_pod_is_a_ready_endpoint_with_its_address_port_and_node():
    world = World()
    world.put(service())
    ready = running(world, "a")
    settle(world)
    (part,) = world.list(EndpointSlice)
    assert part.metadata.labels["kubernetes.io/service-name"] == "web"
    assert part.metadata.owner_references[0].name == "web"
    assert [(port.port, port.protocol) for port in part.ports] == [(8080, "TCP")]
    (endpoint,) = part.endpoints
    assert endpoint.addresses == (ready.status.pod_ip,)
    assert (endpoint.node_name, endpoint.target_ref.uid) == ("n1", ready.metadata.uid)
    assert conditions(world) == {"a": (True, True, False)}


def test_unready_or_terminating_pod_is_not_a_ready_endpoint():
    world = World()
    world.put(service())
    running(world, "a", ready=False)
    ending = running(world, "b")
    world.put(with_metadata(ending, deletion_timestamp=world.now.wall))
    settle(world)
    assert conditions(world) == {"a": (False, False, False), "b": (False, True, True)}


@pytest.mark.conformance('EndpointSlice, "empty" Service')
def test_finished_unselected_and_addressless_pods_are_not_endpoints():
    world = World()
    world.put(service())
    world.change(running(world, "finished"), status={"phase": "Succeeded"})
    world.put(pod("no-address"))
    running(world, "stranger", labels={"app": "db"})
    settle(world)
    assert conditions(world) == {}
    assert len(world.list(EndpointSlice)) == 1


def test_a_headless_service_without_ports_has_its_pods_addresses():
    world = World()
    world.put(service(cluster_ip="None", ports=()))
    ready = running(world, "a")
    settle(world)
    (subset,) = world.get(Endpoints, "web").subsets
    assert ([each.ip for each in subset.addresses], subset.ports) == ([ready.status.pod_ip], ())


def test_not_ready_addresses_are_published_when_the_service_asks_for_it():
    world = World()
    world.put(service(publish_not_ready_addresses=True))
    running(world, "a", ready=False)
    settle(world)
    assert conditions(world) == {"a": (True, False, False)}


def test_a_named_port_is_looked_up_in_each_pod():
    world = World()
    world.put(service(ports=(ServicePort(port=80, target_port="http"), ServicePort(port=81, target_port="none"))))
    running(world, "a")
    settle(world)
    (part,) = world.list(EndpointSlice)
    assert [port.port for port in part.ports] == [8080]


@pytest.mark.parametrize(("restart_policy", "numbers"), [("Always", [9090]), (None, [])])
def test_named_port_resolves_in_sidecars_but_not_in_plain_init_containers(restart_policy, numbers):
    world = World()
    world.put(service(ports=(ServicePort(port=80, target_port="metrics"),)))
    ports = (ContainerPort(name="metrics", container_port=9090),)
    exporter = Container(name="exporter", image="exporter:1", ports=ports, restart_policy=restart_policy)
    world.change(running(world, "a"), spec={"init_containers": (exporter,)})
    settle(world)
    (part,) = world.list(EndpointSlice)
    assert [port.port for port in part.ports] == numbers


@pytest.mark.conformance("Service, endpoints with multiple ports")
def test_each_service_port_lists_the_pods_that_expose_it():
    world = World()
    names = ("first", "second")
    world.put(
        service(ports=tuple(ServicePort(name=name, port=80 + i, target_port=name) for i, name in enumerate(names)))
    )

    def answering():
        settle(world)
        return {
            (port.name, port.port, endpoint.target_ref.name)
            for part in world.list(EndpointSlice)
            for port in part.ports
            for endpoint in part.endpoints
        }

    assert answering() == set()
    pods = {}
    for number, name in enumerate(names):
        made = pod(name)
        ports = (ContainerPort(name=name, container_port=100 + number),)
        main = msgspec.structs.replace(made.spec.containers[0], ports=ports)
        made = msgspec.structs.replace(made, spec=msgspec.structs.replace(made.spec, containers=(main,)))
        pods[name] = world.set_ready(world.put(made))
        assert answering() == {(each, 100 + i, each) for i, each in enumerate(names) if each in pods}
    for name, left in (("first", {("second", 101, "second")}), ("second", set())):
        world.remove(pods[name])
        assert answering() == left


def zoned(world, name, zone):
    made = world.put(node(name))
    return world.put(with_metadata(made, labels={"topology.kubernetes.io/zone": zone}))


@pytest.mark.parametrize(
    ("distribution", "nodes", "zones"),
    [(None, [], []), ("PreferClose", [], ["a"]), ("PreferSameZone", [], ["a"]), ("PreferSameNode", ["n1"], ["a"])],
)
def test_hints_name_the_zone_and_the_node_that_a_service_prefers(distribution, nodes, zones):
    world = World()
    zoned(world, "n1", "a")
    world.put(service(traffic_distribution=distribution))
    running(world, "a")
    unready = running(world, "b", ready=False)
    settle(world)
    by_pod = {each.target_ref.name: each for part in world.list(EndpointSlice) for each in part.endpoints}
    assert by_pod["a"].zone == "a"
    hints = by_pod["a"].hints
    assert ([each.name for each in hints.for_nodes] if hints else []) == nodes
    assert ([each.name for each in hints.for_zones] if hints else []) == zones
    assert by_pod[unready.metadata.name].hints is None


def test_node_zone_change_requeues_the_services():
    world = World()
    world.put(service())
    before = world.state.revision
    made = world.put(node("n1"))
    world.put(with_metadata(made, labels={"topology.kubernetes.io/zone": "b"}))
    added, labelled = world.state.since(before)
    assert list(endpoints.affected(added, world.view)) == []
    assert list(endpoints.affected(labelled, world.view)) == [WEB]


def test_dual_stack_service_has_slices_per_family_and_primary_endpoints():
    world = World()
    world.put(service(ip_families=("IPv6", "IPv4"), ip_family_policy="RequireDualStack"))
    made = running(world, "a")
    four = made.status.pod_ip
    world.change(made, status={"pod_ips": (PodIP(ip=four), PodIP(ip="fd70::5"))})
    only_four = running(world, "b")
    settle(world)
    addresses = {
        (part.address_type, address)
        for part in world.list(EndpointSlice)
        for each in part.endpoints
        for address in each.addresses
    }
    assert addresses == {("IPv6", "fd70::5"), ("IPv4", four), ("IPv4", only_four.status.pod_ip)}
    (shown,) = world.list(Endpoints)
    assert [address.ip for subset in shown.subsets for address in subset.addresses] == ["fd70::5"]


@pytest.mark.conformance("Endpoints, creation/deletion")
def test_endpoints_object_lists_ready_and_unready_addresses():
    world = World()
    world.put(service())
    ready, waiting = running(world, "a"), running(world, "b", ready=False)
    settle(world)
    (subset,) = world.get(Endpoints, "web").subsets
    assert [each.ip for each in subset.addresses] == [ready.status.pod_ip]
    assert [each.ip for each in subset.not_ready_addresses] == [waiting.status.pod_ip]
    assert subset.ports[0].port == 8080


def test_service_without_selector_is_left_alone():
    world = World()
    world.put(service(selector={}))
    mine = world.put(Endpoints(metadata=ObjectMeta(name="web", namespace="default")))
    settle(world)
    assert world.list(Endpoints) == [mine]
    assert world.list(EndpointSlice) == []


@pytest.mark.conformance('Endpoints, "empty" Service')
def test_only_managed_endpoints_are_deleted_with_the_service():
    world = World()
    made = world.put(service())
    settle(world)
    world.remove(made)
    settle(world)
    assert world.list(Endpoints) == []
    mine = world.put(Endpoints(metadata=ObjectMeta(name="web", namespace="default")))
    settle(world)
    assert world.list(Endpoints) == [mine]


def test_one_change_among_many_endpoints_rewrites_one_slice():
    world = World()
    world.put(service())
    for number in range(250):
        running(world, f"p{number:03}")
    settle(world)
    assert [len(part.endpoints) for part in world.list(EndpointSlice)].count(100) == 2
    before = {part.metadata.name: part for part in world.list(EndpointSlice)}
    world.remove(world.get(Pod, "p000"))
    settle(world)
    changed = [part for part in world.list(EndpointSlice) if part != before[part.metadata.name]]
    assert len(changed) == 1


def test_endpoints_are_truncated_over_capacity_but_slices_are_not():
    world = World()
    world.put(service())
    for number in range(endpoints.ENDPOINTS_ADDRESSES + 1):
        running(world, f"p{number:03}")
    settle(world)
    shown = world.get(Endpoints, "web")
    assert len(shown.subsets[0].addresses) == endpoints.ENDPOINTS_ADDRESSES
    assert shown.metadata.annotations == {"endpoints.kubernetes.io/over-capacity": "truncated"}
    assert len(conditions(world)) == endpoints.ENDPOINTS_ADDRESSES + 1


def test_only_relevant_pod_changes_requeue_a_service():
    world = World()
    world.put(service())
    ready = running(world, "a")

    def woken():
        (change,) = world.state.since(world.state.revision - 1)
        return list(endpoints.affected(change, world.view))

    assert woken() == [WEB]
    world.change(ready, status={"message": "hello"})
    assert woken() == []
    world.put(with_metadata(world.get(Pod, "a"), labels={"app": "debug"}))
    assert woken() == [WEB]
    world.remove(world.get(Pod, "a"))
    assert woken() == []


@pytest.mark.conformance("Service, endpoints")
@settings(max_examples=30, deadline=None)
@given(st.data())
def test_slices_hold_exactly_the_pods_that_have_an_address(data):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(endpoint_slices, "SLICE_ENDPOINTS", 3)
        world = World()
        world.put(service())
        for number in range(data.draw(st.integers(1, 15))):
            pods = world.list(Pod)
            if pods and data.draw(st.booleans()):
                world.remove(data.draw(st.sampled_from(pods)))
            else:
                running(world, f"p{number}", ready=data.draw(st.booleans()))
            if data.draw(st.booleans()):
                settle(world)
        settle(world)
        parts = world.list(EndpointSlice)
        names = [each.target_ref.name for part in parts for each in part.endpoints]
        assert sorted(names) == sorted(each.metadata.name for each in world.list(Pod))
        assert all(len(part.endpoints) <= 3 for part in parts)
