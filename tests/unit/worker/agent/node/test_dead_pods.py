"""Which changes of the masters' lists make a node reset connections."""

from __future__ import annotations

from orchestr8.api.cluster.node import Node, NodeSpec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.pod_addresses import PodAddresses
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.node.dead_pods import AddressTracker

OWN, A, B = "10.70.1.5", "10.70.2.5", "10.70.2.6"


def assignments(nodes=(1, 2), **lists):
    objects = [Node(metadata=ObjectMeta(name=f"w{n}"), spec=NodeSpec(pod_cidr=f"10.70.{n}.0/24")) for n in nodes]
    objects += [PodAddresses(metadata=ObjectMeta(name=name), started=each) for name, each in lists.items()]
    return Assignments(objects={(each.kind, "", each.metadata.name): each for each in objects})


def test_only_an_end_or_a_restart_counts():
    tracker = AddressTracker("w1")
    assert not tracker.update(assignments(w1={OWN: 5}, w2={A: 0, B: 10}))
    assert not tracker.update(assignments(w1={OWN: 5}, w2={A: 20, B: 10}))
    assert not tracker.update(assignments(w1={OWN: 5}, w2={A: 0, B: 10}))
    assert tracker.update(assignments(w1={OWN: 5}, w2={A: 30})) == {A, B}
    assert tracker.started == {OWN: 5, A: 30}


def test_an_older_master_and_a_deleted_node_reset_nothing():
    tracker = AddressTracker("w1")
    tracker.update(assignments(w1={}, w2={A: 20, B: 20}))
    assert not tracker.update(assignments())
    assert not tracker.update(assignments((1,), w1={}, w2={A: 20, B: 20}))
    assert tracker.update(assignments((1,), w1={})) == {A, B}


def test_a_node_cannot_end_the_connections_of_other_addresses():
    tracker = AddressTracker("w1")
    tracker.update(assignments(w1={OWN: 5}, w2={OWN: 1, "192.0.2.1": 1, "nonsense": 1, A: 1}))
    assert tracker.update(assignments(w1={OWN: 5}, w2={})) == {A}
    assert tracker.started == {OWN: 5}
