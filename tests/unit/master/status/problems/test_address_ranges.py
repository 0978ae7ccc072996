from __future__ import annotations

import pytest

from orchestr8.api.cluster.node import Node, NodeAddress
from orchestr8.master.controllers.network import node_ipam
from orchestr8.master.status.problems.address_ranges import differing_ranges, pod_range_problems
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World, node


def _join(world, name, cluster_cidr):
    addresses = (
        NodeAddress(type="InternalIP", address=f"10.0.0.{name[1:]}"),
        NodeAddress(type="Hostname", address=name),
    )
    world.change(world.put(node(name)), status={"addresses": addresses})
    world.step(node_ipam.decide, Key("Node", "", ""), cluster_cidr)
    return world.get(Node, name, "").spec.pod_ranges


@pytest.mark.parametrize(
    ("changed", "subnets", "causes"),
    [
        ("10.64.0.0/12", ("10.64.0.0/24",), []),
        ("10.0.0.0/12", (), ["the pod range 10.0.0.0/12 does not contain 10.70.0.0/24, the subnet of n1"]),
        ("10.0.0.0/9", ("10.0.1.0/24",), ["the pod range 10.0.0.0/9 overlaps 10.0.0.0/24, which your hosts use"]),
    ],
)
def test_changed_pod_range_never_takes_the_subnet_of_the_hosts(changed, subnets, causes):
    world = World()
    assert _join(world, "n1", "10.70.0.0/22") == ("10.70.0.0/24",)
    assert _join(world, "n2", changed) == subnets
    assert [each.cause for each in pod_range_problems(world.view, changed)] == causes


def test_reports_of_one_node_cannot_use_up_the_pod_range():
    world, cluster_cidr = World(), "10.70.0.0/21"
    _join(world, "n1", cluster_cidr)
    reported = [
        NodeAddress(type=kind, address=f"10.70.{n}.9") for n in range(1, 8) for kind in ("InternalIP", "ExternalIP")
    ]
    world.change(world.get(Node, "n1", ""), status={"addresses": tuple(reported)})
    assert _join(world, "n2", cluster_cidr) == ("10.70.2.0/24",)


def test_masters_with_different_ranges_are_named():
    section = {"cluster_cidr": "10.70.0.0/16", "service_cidr": "10.96.0.0/16"}
    assert not list(differing_ranges({"m1": section, "m2": section, "older": {}}))
    (problem,) = differing_ranges({"m2": section, "m1": section | {"cluster_cidr": "10.68.0.0/14"}})
    assert problem.cause == "network.cluster_cidr is 10.68.0.0/14 on m1, 10.70.0.0/16 on m2"
