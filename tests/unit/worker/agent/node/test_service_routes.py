"""Tests of which Service addresses get a route of their own."""

from __future__ import annotations

from orchestr8.api.cluster.node import Node, NodeAddress, NodeStatus
from orchestr8.api.network.service import Service, ServiceSpec
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.node.service_routes import single_routes


def test_only_out_of_range_cluster_ips_that_no_host_owns_are_routed():
    held = (("10.96.0.9", "fd00:96::9"), ("10.97.0.9", "fd00:97:0::9"), ("None",), ("192.0.2.1",))
    specs = [ServiceSpec(cluster_ips=each) for each in held]
    specs.append(ServiceSpec(type="ExternalName", cluster_ips=("198.51.100.1",)))
    objects = {("Service", "default", str(index)): Service(spec=spec) for index, spec in enumerate(specs)}
    host = Node(status=NodeStatus(addresses=(NodeAddress(type="InternalIP", address="192.0.2.1"),)))
    assignments = Assignments(objects={**objects, ("Node", "", "w1"): host})
    assert single_routes(assignments, ("10.96.0.0/16", "fd00:96::/112")) == ["10.97.0.9/32", "fd00:97::9/128"]
