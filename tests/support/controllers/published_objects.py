"""A helper that runs a controller for the keys affected by recent changes."""

from __future__ import annotations

from typing import Any

from tests.support.controllers.cluster import World


def follow(world: World, controller: Any, since: int, *arguments: Any) -> None:
    """Reconcile the keys affected by the changes since a revision, until nothing changes."""
    while changes := list(world.state.since(since)):
        since = world.state.revision
        for woken in [each for change in changes for each in controller.affected(change, world.view)]:
            world.step(controller.decide, woken, *arguments)
