"""Test that restoring a backup restarts pods deleted since then, at any stage of their termination."""

from __future__ import annotations

from collections.abc import AsyncGenerator

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.pods.pod import Pod
from orchestr8.backup.directory import BackupEntry
from orchestr8.backup.restore import RestoreStep, VerifiedDump, put_in_place
from orchestr8.store.state import State
from orchestr8.util.names import NameGenerator
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client, stateful_set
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
        source = world.stores()[0].dump()
        kept = State.load(source.chunks)
        chunks = list(kept.dump_for_backup())
        before = {pod.metadata.uid for pod in kept.view().list(Pod)}

        async def read() -> AsyncGenerator[bytes, None]:
            for chunk in chunks:
                await trio.lowlevel.checkpoint()
                yield chunk

        async def saved() -> BackupEntry:
            await trio.lowlevel.checkpoint()
            return BackupEntry(name="before", bytes=0)

        async def tell(step: RestoreStep) -> None:
            await trio.lowlevel.checkpoint()

        for _ in range(PODS - 1):
            assert await client.delete_a_pod() is not None
        await trio.sleep(seconds)
        dump = VerifiedDump(len(chunks), kept.digest(), read)
        await put_in_place(world.stores()[0], dump, saved, NameGenerator(world.random), tell)
        await trio.sleep(5)  # let pending terminations finish
        await _whole(world)
        assert {pod.metadata.uid for pod in world.stores()[0].view().list(Pod)} == before
