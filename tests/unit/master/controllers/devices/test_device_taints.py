"""Tests of how DeviceTaintRules affect pods whose devices are already allocated."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from orchestr8.api.devices.slices import DeviceTaintRule
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.master.controllers.devices import device_taints
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World
from tests.support.scheduler.devices import claim, claiming_pod, manifest, stored

RULE = Key("DeviceTaintRule", "", "broken")
# pod -> its pool and its tolerations
USERS: dict[str, tuple[str, list[dict[str, Any]]]] = {
    "at-once": ("a", [{"key": "other", "operator": "Exists"}]),
    "elsewhere": ("b", []),
    "later": ("a", [{"key": "broken", "operator": "Exists", "tolerationSeconds": 60}]),
    "never": ("a", [{"operator": "Exists"}]),
}


def tainted(effect: str) -> World:
    world = World()
    for name, (pool, tolerations) in USERS.items():
        result = {"request": "r", "driver": "d", "pool": pool, "device": name, "tolerations": tolerations}
        user = {"resource": "pods", "name": name, "uid": f"uid-{name}"}
        world.put(
            stored({**claim(name), "status": {"allocation": {"devices": {"results": [result]}}, "reservedFor": [user]}})
        )
        world.put(stored(claiming_pod(name, name, nodeName="a")))
    spec = {"deviceSelector": {"pool": "a"}, "taint": {"key": "broken", "effect": effect}}
    world.put(with_metadata(stored(manifest("DeviceTaintRule", "broken", spec)), uid=""))
    world.settle(device_taints.decide, RULE)
    return world


def evicted(world: World) -> list[tuple[str, str]]:
    deleted = (each for each in world.list(Pod) if each.metadata.deletion_timestamp is not None)
    return [(each.metadata.name, find_condition(each, "DisruptionTarget").reason) for each in deleted]


def progress(world: World) -> list[tuple[str, str]]:
    return [(each.status, each.message) for each in world.get(DeviceTaintRule, "broken", "").status.conditions]


def test_no_execute_evicts_each_pod_when_its_toleration_expires() -> None:
    world = tainted("NoExecute")
    assert evicted(world) == [("at-once", "DeletionByDeviceTaintManager")]
    assert progress(world) == [("True", "1 pod(s) need to be evicted.")]
    assert world.step(device_taints.decide, RULE).wake_at == world.now.wall + timedelta(seconds=60)
    world.seconds += 60
    world.settle(device_taints.decide, RULE)
    assert [name for name, _ in evicted(world)] == ["at-once", "later"]
    assert progress(world) == [("False", "No pod needs to be evicted.")]


@pytest.mark.parametrize(
    ("effect", "reported"), [("NoSchedule", []), ("None", [("False", "NoExecute would evict 2 pod(s).")])]
)
def test_other_effects_evict_nothing(effect: str, reported: list[tuple[str, str]]) -> None:
    world = tainted(effect)
    assert (evicted(world), progress(world)) == ([], reported)
