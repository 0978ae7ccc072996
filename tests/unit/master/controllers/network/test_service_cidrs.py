"""Tests of ServiceCIDRs: allocation from added ranges, their conditions, and their deletion."""

from __future__ import annotations

import pytest

from orchestr8.api.cluster.node import NodeAddress
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.network.ip_addresses import ServiceCIDR, ServiceCIDRSpec
from orchestr8.api.network.service import Endpoint, EndpointSlice, Service, ServiceSpec
from orchestr8.errors import Invalid
from orchestr8.master.controllers.network import service_addresses, service_cidrs
from orchestr8.master.controllers.network.service_ranges import ServiceRanges
from orchestr8.store.plan import NOTHING
from tests.support.controllers.cluster import World, key, node

RANGES = ServiceRanges.parse("10.96.0.0/30", "30000-32767", "10.80.0.0/16")


class Lab(World):
    def __init__(self):
        super().__init__()
        self._seen = 0
        self.add("kubernetes", "10.96.0.0/30")

    def follow(self):
        """Reconcile the keys that each change affects, until nothing changes."""
        while changes := list(self.state.since(self._seen)):
            self._seen = self.state.revision
            followed = (each for each in changes if each.key.kind in service_cidrs.WATCHED_KINDS)
            for woken in [each for change in followed for each in service_cidrs.affected(change, self.view)]:
                self.step(service_cidrs.decide, woken, RANGES)

    def add(self, name, *cidrs):
        self.put(ServiceCIDR(metadata=ObjectMeta(name=name), spec=ServiceCIDRSpec(cidrs=cidrs)))
        self.follow()

    def delete(self, name):
        self.put(with_metadata(self.get(ServiceCIDR, name, ""), deletion_timestamp=self.now.wall))

    def state_of(self, name):
        self.follow()
        added = self.get(ServiceCIDR, name, "")
        return "gone" if added is None else " ".join(f"{c.status} {c.reason}" for c in added.status.conditions).strip()

    def serve(self, name, address=None):
        wanted = Service(metadata=ObjectMeta(name=name, namespace="default"), spec=ServiceSpec(cluster_ip=address))
        return self.put(service_addresses.allocate(wanted, self.view, RANGES))


def test_added_range_is_used_on_request_or_when_the_primary_is_full():
    lab = Lab()
    lab.add("more", "10.97.0.0/30", "fd00:97::/112")
    lab.add("single", "10.98.0.1/32")
    assert lab.state_of("more") == "True"
    assert lab.get(ServiceCIDR, "more", "").metadata.finalizers == ("networking.k8s.io/service-cidr-finalizer",)
    assert lab.serve("named", "10.97.0.2").spec.cluster_ip == "10.97.0.2"
    assert [lab.serve(name).spec.cluster_ip for name in "abc"] == ["10.96.0.1", "10.96.0.2", "10.97.0.1"]
    with pytest.raises(Invalid, match=r"is full.*ServiceCIDR"):
        lab.serve("d")


def test_deleted_range_stays_while_a_service_depends_on_it():
    lab = Lab()
    lab.add("more", "10.97.0.0/24")
    web, far = lab.serve("web", "10.97.0.5"), lab.serve("far", "10.97.0.200")
    lab.delete("more")
    assert lab.state_of("more") == "False Terminating"
    with pytest.raises(Invalid, match="ServiceCIDR more is not ready"):
        lab.serve("late", "10.97.0.6")
    assert service_addresses.allocate(web, lab.view, RANGES) == web
    assert service_addresses.decide(lab.view, key(web), lab.now, RANGES) == NOTHING

    lab.add("part", "10.97.0.0/28")
    assert lab.state_of("more") == "False Terminating"
    lab.remove(far)
    assert lab.state_of("more") == "gone"

    lab.add("twin", "10.97.0.0/28")
    lab.delete("part")
    lab.delete("twin")
    assert lab.state_of("part") == lab.state_of("twin") == "False Terminating"
    lab.add("wide", "10.97.0.0/16")
    assert lab.state_of("part") == lab.state_of("twin") == "gone"


@pytest.mark.parametrize(
    ("cidr", "address", "what"),
    [
        ("10.80.4.0/24", "10.80.4.9", "the pod CIDR"),
        ("10.0.0.0/8", "10.1.0.9", "the pod CIDR"),
        ("127.0.0.0/24", "127.0.0.9", "a special-purpose range"),
        ("192.0.2.0/24", "192.0.2.9", "the address of a node"),
        ("198.51.100.0/24", "198.51.100.9", "the address of a master"),
    ],
)
def test_overlapping_range_allocates_nothing_and_can_be_deleted(cidr, address, what):
    lab = Lab()
    lab.put(node("w1"))
    lab.serve("web")
    lab.add("more", cidr)
    lab.change(node("w1"), status={"addresses": (NodeAddress(type="InternalIP", address="192.0.2.1"),)})
    lab.follow()
    masters = (Endpoint(addresses=("198.51.100.1",)),)
    lab.put(EndpointSlice(metadata=ObjectMeta(name="kubernetes", namespace="default"), endpoints=masters))
    assert lab.state_of("more") == "False Overlapping"
    with pytest.raises(Invalid, match=what):
        lab.serve("named", address)
    lab.delete("more")
    assert lab.state_of("more") == "gone"


def test_external_name_service_cannot_carry_over_an_out_of_range_address():
    lab = Lab()
    spec = ServiceSpec(type="ExternalName", external_name="example.com", cluster_ips=("192.0.2.9",))
    alias = lab.put(Service(metadata=ObjectMeta(name="web", namespace="default"), spec=spec))
    changed = Service(metadata=alias.metadata, spec=ServiceSpec(cluster_ip="192.0.2.9"))
    with pytest.raises(Invalid, match="not in the service range"):
        service_addresses.allocate(changed, lab.view, RANGES)
