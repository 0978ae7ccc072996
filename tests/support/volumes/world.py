"""A helper that builds an in-memory cluster from objects."""

from __future__ import annotations

from typing import Any

from tests.support.controllers.cluster import World


def world(*objects: Any) -> World:
    new_world = World()
    for each in objects:
        new_world.put(each)
    return new_world
