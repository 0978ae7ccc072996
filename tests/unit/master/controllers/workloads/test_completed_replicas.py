"""Tests that a Deployment whose pods may complete replaces every pod except one that has succeeded by itself."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod, PodTemplateSpec
from orchestr8.api.well_known import RESTART_POLICY
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.master.controllers.workloads import deployment, replicaset
from orchestr8.store.command import Key
from tests.support.controllers import cluster as build
from tests.support.controllers.cluster import World, key


def one_shot(image: str = "web:1") -> PodTemplateSpec:
    plain = build.template(image)
    metadata = msgspec.structs.replace(plain.metadata, annotations={RESTART_POLICY: "OnFailure"})
    return msgspec.structs.replace(plain, metadata=metadata)


def work(world: World, *, completing: bool = False) -> list[Pod]:
    """Run the controllers until nothing changes, and return the unfinished pods."""
    for _ in range(100):
        before = world.state.revision
        world.step(deployment.decide, Key("Deployment", "default", "web"))
        for each in world.list(ReplicaSet):
            world.step(replicaset.decide, key(each), world.names)
        for pod in world.list(Pod) if completing else ():
            if not pod.has_finished:
                world.change(pod, status={"phase": "Succeeded"})
        if world.state.revision == before:
            return [pod for pod in world.list(Pod) if replicaset.is_active(pod)]
    raise AssertionError("the controllers do not settle")


def test_a_completed_pod_is_not_replaced_even_after_it_is_deleted() -> None:
    world = World()
    world.put(build.deployment(1, recreate=True, template=one_shot()))
    (pod,) = work(world)
    assert pod.spec.restart_policy == "OnFailure"
    world.change(pod, status={"phase": "Succeeded"})
    assert work(world) == []
    world.remove(world.get(Pod, pod.metadata.name))
    assert work(world) == [] and world.get(Deployment, "web").status.available_replicas == 1


@pytest.mark.parametrize("end", ["drained", "evicted", "ordinary"])
def test_any_other_pod_is_replaced(end: str) -> None:
    world = World()
    world.put(build.deployment(1, recreate=True, template=build.template() if end == "ordinary" else one_shot()))
    (pod,) = work(world)
    if end == "drained":
        pod = world.put(with_metadata(pod, deletion_timestamp=world.now.wall))
    world.change(pod, status={"phase": "Failed" if end == "evicted" else "Succeeded"})
    world.seconds += 5
    (replacement,) = work(world)
    assert replacement.metadata.name != pod.metadata.name


@pytest.mark.parametrize("recreate", [True, False])
def test_each_new_template_runs_once_and_replaces_the_completed_pods(recreate: bool) -> None:
    world = World()
    world.put(build.deployment(3, surge=0, unavailable=1, recreate=recreate, template=one_shot()))
    seen: set[str] = set()
    for image in ("web:1", "web:2", "web:1"):
        world.change(world.get(Deployment, "web"), spec={"template": one_shot(image)})
        work(world, completing=True)
        pods = {pod.metadata.name: pod.spec.containers[0].image for pod in world.list(Pod)}
        assert list(pods.values()) == [image] * 3 and seen.isdisjoint(pods)
        seen.update(pods)
