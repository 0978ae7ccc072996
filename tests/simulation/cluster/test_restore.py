"""Test that the nodes follow a restored backup: they restart the pods deleted since then, and report themselves."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import node_versions
from orchestr8.api.pods.pod import Pod
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client, stateful_set
from tests.simulation.cluster.restoring import back_up, restore
from tests.simulation.cluster.world import World, world_of

PODS = 4


async def _whole(world: World) -> None:
    """Wait until every stored pod has a running container and the cluster has converged."""
    with trio.fail_after(120):
        while True:
            wanted = {pod.metadata.uid for pod in world.stores()[0].view().list(Pod)}
            live = {box.pod_uid for worker in world.workers.values() for box in await checks.live_sandboxes(worker)}
            if len(wanted) == PODS and live == wanted and not await checks.converged(world):
                return
            await trio.sleep(0.2)


@pytest.mark.parametrize("seconds", [0.5, 2.5])
async def test_deleted_pods_run_again_after_a_restore(autojump_clock: MockClock, seconds: float) -> None:
    """``seconds`` is the delay between the deletions and the restore. The grace period is two seconds."""
    async with world_of(7) as world:
        client = Client(world)
        wanted = stateful_set(checks.ORDERED, PODS)
        wanted["spec"]["template"]["spec"]["containers"][0]["command"] = ["sh", "-c", "serve"]  # ignores SIGTERM
        await client.create(wanted)
        await _whole(world)
        kept = back_up(world)
        before = {pod.metadata.uid for pod in kept.view().list(Pod)}
        for _ in range(PODS - 1):
            assert await client.delete_a_pod() is not None
        await trio.sleep(seconds)
        await restore(world, kept)
        await trio.sleep(5)  # let pending terminations finish
        await _whole(world)
        assert {pod.metadata.uid for pod in world.stores()[0].view().list(Pod)} == before


async def test_nodes_report_their_present_status_after_a_restore(autojump_clock: MockClock) -> None:
    def versions() -> set[str]:
        return set(node_versions(world.stores()[0].view().list(Node)).values())

    async with world_of(7) as world:
        await trio.sleep(30)
        kept, (old,) = back_up(world), versions()
        for worker in world.workers.values():
            await worker.kill()
            worker.version = "9.0"
            await worker.start()
        await trio.sleep(30)
        assert versions() == {"9.0"} != {old}
        await restore(world, kept)
        await trio.sleep(5)
        assert versions() == {"9.0"}
