"""Helpers that run the volume binding and lifecycle controllers."""

from __future__ import annotations

from typing import Any

from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.controllers.storage import volume_binding, volume_lifecycle
from orchestr8.store.command import Key
from orchestr8.store.plan import Remove
from tests.support.controllers.cluster import World, key


def world(*objects: Any) -> World:
    made = World()
    for each in objects:
        made.put(each)
        made.seconds += 1
    made.settle(volume_binding.decide, Key("PersistentVolumeClaim", "", ""))
    return made


def settle(made: World) -> None:
    for _ in range(10):
        before = made.state.revision
        for each in volume_lifecycle.all_keys(made.view):
            made.settle(volume_lifecycle.decide, each)
        if made.state.revision == before:
            return


def delete(made: World, obj: Any) -> None:
    from orchestr8.master.controllers.transactions import transactions
    from orchestr8.store.plan import Plan

    for txn in transactions(made.view, key(obj), Plan((Remove(obj),)), made.now.wall, made.names):
        made.apply(txn)


def volumes(made: World) -> dict[str, PersistentVolume]:
    return {each.metadata.name: each for each in made.list(PersistentVolume)}
