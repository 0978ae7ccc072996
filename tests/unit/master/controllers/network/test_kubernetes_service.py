"""Tests of the ``kubernetes`` Service, whose endpoints are the masters."""

from __future__ import annotations

import pytest

from orchestr8.api.network.service import Endpoints, EndpointSlice, Service
from orchestr8.master.controllers.network.kubernetes_service import decide
from orchestr8.store.plan import NOTHING, Create, Update
from tests.support.apiserver.local_api import Api
from tests.support.controllers.cluster import World

CIDR = "10.96.0.0/16"


def carried_out(world: World, *masters: str) -> None:
    for write in decide(world.view, masters, 6443, CIDR).writes:
        world.put(write.obj)


def endpoints(world: World) -> list[str]:
    endpoint_slice = world.get(EndpointSlice, "kubernetes", "default")
    assert isinstance(endpoint_slice, EndpointSlice)
    return [endpoint.addresses[0] for endpoint in endpoint_slice.endpoints]


@pytest.mark.conformance("Kubernetes Service", "kubernetes.default Endpoints and EndpointSlices")
def test_service_is_created_once_with_the_first_address_of_the_range() -> None:
    world = World()
    carried_out(world, "10.0.0.2:7443", "10.0.0.1:7443")
    service = world.get(Service, "kubernetes", "default")
    assert isinstance(service, Service)
    assert (service.spec.cluster_ip, service.spec.ports[0].port, service.spec.ports[0].target_port) == (
        "10.96.0.1", 443, 6443
    )  # fmt: skip
    assert endpoints(world) == ["10.0.0.1", "10.0.0.2"]
    (subset,) = world.get(Endpoints, "kubernetes").subsets
    assert ([each.ip for each in subset.addresses], subset.ports[0].port) == (["10.0.0.1", "10.0.0.2"], 6443)
    assert decide(world.view, ("10.0.0.1:7443", "10.0.0.2:7443"), 6443, CIDR) == NOTHING


def test_endpoints_follow_the_masters_and_a_deleted_service_is_recreated() -> None:
    world = World()
    carried_out(world, "10.0.0.1:7443")
    writes = decide(world.view, ("10.0.0.1:7443", "10.0.0.3:7443"), 6443, CIDR).writes
    assert [(type(write), type(write.obj)) for write in writes] == [(Update, EndpointSlice), (Update, Endpoints)]
    world.remove(world.get(Service, "kubernetes", "default"))
    (again,) = decide(world.view, ("10.0.0.1:7443",), 6443, CIDR).writes
    assert isinstance(again, Create)


def test_master_with_a_loopback_address_or_hostname_is_not_an_endpoint() -> None:
    world = World()
    carried_out(world, "127.0.0.1:7443", "m1.example.com:7443", "10.0.0.1:7443")
    assert endpoints(world) == ["10.0.0.1"]


@pytest.mark.conformance("Find Kubernetes Service in default Namespace")
async def test_service_is_listed_across_all_namespaces() -> None:
    api = Api()
    for write in decide(api.store.view(), ("10.0.0.1:7443",), 6443, CIDR).writes:
        api.store.put(write.obj)
    services = (await api.request("GET", "/api/v1/services"))["items"]
    assert ("default", "kubernetes") in {(each["metadata"]["namespace"], each["metadata"]["name"]) for each in services}
