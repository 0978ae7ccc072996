"""Tests of ReplicationControllers, which work like ReplicaSets but have a plain map as selector."""

from __future__ import annotations

import pytest

from orchestr8.api.meta import ObjectMeta, controller_of, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replication_controller import ReplicationController, ReplicationControllerSpec
from orchestr8.master.controllers.workloads.replicaset import affected, all_keys, decide
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World, pod, template

OLD = Key("ReplicationController", "default", "old")


@pytest.mark.conformance("Replication Controller, adopt matching pods")
def test_pods_are_created_adopted_counted_and_deleted() -> None:
    world = World()
    orphan = world.put(pod("orphan"))
    spec = ReplicationControllerSpec(replicas=3, template=template())
    made = world.put(ReplicationController(metadata=ObjectMeta(name="old", namespace="default"), spec=spec))
    assert list(all_keys(world.view)) == [OLD]
    world.settle(decide, OLD, world.names)
    assert [controller_of(each).uid for each in world.list(Pod)] == [made.metadata.uid] * 3
    before = world.state.revision
    world.set_ready(world.get(Pod, orphan.metadata.name))
    assert {key for change in world.state.since(before) for key in affected(change, world.view)} == {OLD}
    world.change(made, spec={"replicas": 1})
    world.settle(decide, OLD, world.names)
    assert [each.metadata.name for each in world.list(Pod)] == ["orphan"], "a ready pod is the last to go"
    status = world.get(ReplicationController, "old").status
    assert (status.replicas, status.ready_replicas, status.observed_generation) == (1, 1, 2)


@pytest.mark.conformance("Replication Controller, release pods")
def test_a_pod_whose_labels_no_longer_match_is_released() -> None:
    world = World()
    spec = ReplicationControllerSpec(replicas=1, template=template())
    world.put(ReplicationController(metadata=ObjectMeta(name="old", namespace="default"), spec=spec))
    world.settle(decide, OLD, world.names)
    (taken_out,) = world.list(Pod)
    world.put(with_metadata(taken_out, labels={"app": "debug"}))
    world.settle(decide, OLD, world.names)
    assert controller_of(world.get(Pod, taken_out.metadata.name)) is None
    assert len(world.list(Pod)) == 2
