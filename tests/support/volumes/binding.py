"""A helper that runs the volume binding controller."""

from __future__ import annotations

from orchestr8.master.storage.provisioning import volume_binding
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World

ALL = Key("PersistentVolumeClaim", "", "")


def bind(world: World) -> None:
    world.settle(volume_binding.decide, ALL)
