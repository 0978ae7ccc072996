"""Tests of the controllers for IPAddresses, flow control objects and the expiry of PodCertificateRequests."""

from __future__ import annotations

from orchestr8.api.access.pod_certificates import PodCertificateRequest
from orchestr8.api.cluster.flow_control import FlowSchema, PriorityLevelConfiguration
from orchestr8.api.machinery.conditions import condition_status
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.network.ip_addresses import IPAddress, ServiceCIDR
from orchestr8.api.network.service import Service, ServiceSpec
from orchestr8.api.validation.objects import validate_create
from orchestr8.master.controllers.cleanup import expiry
from orchestr8.master.controllers.cluster import flow_control
from orchestr8.master.controllers.network import ip_addresses
from orchestr8.master.controllers.network.service_ranges import ServiceRanges
from tests.support.api.valid_objects import good
from tests.support.controllers.cluster import World, key
from tests.support.controllers.published_objects import follow

RANGES = ServiceRanges.parse("10.96.0.0/16", "30000-32767", "10.70.0.0/16")


def service(name: str, *addresses: str) -> Service:
    spec = ServiceSpec(cluster_ip=addresses[0], cluster_ips=addresses)
    return Service(metadata=ObjectMeta(name=name, namespace="default"), spec=spec)


def parents(world: World) -> dict[str, str]:
    return {each.metadata.name: each.spec.parent_ref.name for each in world.list(IPAddress)}


def test_ip_addresses_are_created_and_deleted_with_their_services() -> None:
    world = World()
    web = world.put(service("web", "10.96.0.9", "fd00:96::9"))
    world.put(service("headless", "None"))
    world.put(good("IPAddress"))
    follow(world, ip_addresses, 0, RANGES)
    assert parents(world) == {"10.96.0.9": "web", "fd00:96::9": "web", "192.0.2.1": "a"}
    assert [each.spec.cidrs for each in world.list(ServiceCIDR)] == [("10.96.0.0/16",)]
    assert not any(map(validate_create, (*world.list(IPAddress), *world.list(ServiceCIDR))))

    since = world.state.revision
    world.remove(web)
    world.put(service("next", "10.96.0.9"))
    follow(world, ip_addresses, since, RANGES)
    assert parents(world) == {"10.96.0.9": "next", "192.0.2.1": "a"}


def test_flow_schema_is_dangling_until_its_priority_level_exists() -> None:
    world = World()
    world.put(good("FlowSchema"))
    follow(world, flow_control, 0)
    assert condition_status(world.get(FlowSchema, "a", ""), "Dangling") == "True"
    assert world.get(PriorityLevelConfiguration, "workload-low", "").spec.limited.nominal_concurrency_shares == 100
    assert not any(map(validate_create, world.list(PriorityLevelConfiguration)))

    since = world.state.revision
    world.put(good("PriorityLevelConfiguration"))
    follow(world, flow_control, since)
    assert condition_status(world.get(FlowSchema, "a", ""), "Dangling") == "False"


def test_pod_certificate_request_expires_after_half_an_hour() -> None:
    world = World()
    request = world.put(with_metadata(good("PodCertificateRequest"), name="old"))
    world.seconds += 1_799
    assert world.step(expiry.PodCertificateRequests.decide, key(request)).wake_at is not None
    world.seconds += 1
    world.step(expiry.PodCertificateRequests.decide, key(request))
    assert world.list(PodCertificateRequest) == []
