"""Helpers that run the volume binding and lifecycle controllers."""

from __future__ import annotations

from typing import Any

from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.storage.provisioning import volume_binding, volume_lifecycle
from orchestr8.store.command import Key
from orchestr8.store.plan import Remove
from tests.support.controllers.cluster import World, key


def world(*objects: Any) -> World:
    world = World()
    for each in objects:
        world.put(each)
        world.seconds += 1
    world.settle(volume_binding.decide, Key("PersistentVolumeClaim", "", ""))
    return world


def settle(world: World) -> None:
    for _ in range(10):
        before = world.state.revision
        for each in volume_lifecycle.all_keys(world.view):
            world.settle(volume_lifecycle.decide, each)
        if world.state.revision == before:
            return


def delete(world: World, obj: Any) -> None:
    from orchestr8.master.controllers.transactions import transactions
    from orchestr8.store.plan import Plan

    for txn in transactions(world.view, key(obj), Plan((Remove(obj),)), world.now.wall, world.names):
        world.apply(txn)


def volumes(world: World) -> dict[str, PersistentVolume]:
    return {each.metadata.name: each for each in world.list(PersistentVolume)}
