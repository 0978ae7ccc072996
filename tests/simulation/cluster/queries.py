"""Helpers that query a simulated cluster and wait for conditions in virtual time."""

from __future__ import annotations

from collections.abc import Callable

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.pods.pod import Pod
from orchestr8.store.view import View
from tests.simulation.cluster import checks
from tests.simulation.cluster.world import World


async def until(world: World, seconds: float, what: str, holds: Callable[[View], bool]) -> float:
    """Wait until ``holds(view)`` is true, and return the elapsed virtual seconds."""
    started = trio.current_time()
    with trio.move_on_after(seconds):
        while not holds(view_of(world)):  # noqa: ASYNC110 - time is virtual
            await trio.sleep(0.1)
        return trio.current_time() - started
    raise AssertionError(f"not within {seconds} s: {what}")


def view_of(world: World) -> View:
    return max(world.api(), key=lambda deps: deps.store.revision).store.view()


def readiness(view: View, name: str) -> str:
    node = view.get(Node, "", name)
    assert node is not None
    return next(each.status for each in node.status.conditions if each.type == "Ready")


def live_on(view: View, app: str, node: str) -> list[Pod]:
    pods = [pod for pod in view.list(Pod, "default") if pod.metadata.labels.get("app") == app]
    ready = [pod for pod in pods if any(c.type == "Ready" and c.status == "True" for c in pod.status.conditions)]
    return [pod for pod in ready if pod.spec.node_name == node and pod.metadata.deletion_timestamp is None]


async def whole(world: World) -> None:
    """Wait until the cluster has converged on the desired state."""
    with trio.fail_after(60):
        while await checks.converged(world):  # noqa: ASYNC110 - time is virtual
            await trio.sleep(0.2)
