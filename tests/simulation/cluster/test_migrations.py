"""Migrations run after a restart and a restore, survive the loss of their master, and restart no pod."""

from __future__ import annotations

import pytest
import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.applications.databases.engines import ENGINES
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client, deployment, service
from tests.simulation.cluster.restoring import back_up, restore
from tests.simulation.cluster.world import world_of
from tests.support.upgrade.old_objects import database, released_script, script_of

OLD, NEW = released_script("postgres"), ENGINES["postgres"].start
DATABASES = 6


def scripts(world):
    view = max(world.stores(), key=lambda store: store.revision).view()
    return [
        script_of(each) for each in (*view.list(Deployment), *view.list(ReplicaSet)) if each.metadata.name[:2] == "db"
    ]


async def running(world):
    """Wait until the cluster has converged, and return each pod's containers."""
    with trio.fail_after(120):
        while True:
            pods = world.stores()[0].view().list(Pod)
            if len(pods) == DATABASES + 1 and all(each.is_ready for each in pods) and not await checks.converged(world):
                return {pod.metadata.uid: pod.status.container_statuses for pod in pods}
            await trio.sleep(0.2)


async def with_old_databases(world):
    """The client writes to the store directly, as an earlier release did."""
    for value in (
        deployment("neighbour", 1),
        service("neighbour"),
        *(database(f"db{number}", OLD) for number in range(DATABASES)),
    ):
        await Client(world).create(value)
    pods = await running(world)
    assert scripts(world) == [OLD] * 2 * DATABASES
    return pods


async def until(holds, step_seconds=0.2):
    with trio.fail_after(60):
        while not holds():  # noqa: ASYNC110 - time is virtual
            await trio.sleep(step_seconds)


@pytest.mark.parametrize("is_interrupted", [False, True])
async def test_the_first_restarted_master_migrates_without_restarting_a_pod(autojump_clock, is_interrupted):
    async with world_of(3) as world:
        pods = await with_old_databases(world)
        follower = next(each for each in world.masters.values() if not each.deps.store.leads)
        await follower.kill()
        await follower.start()
        if is_interrupted:
            await until(lambda: NEW in scripts(world), 0.001)
            await follower.kill()
            await trio.sleep(10)
            assert OLD in scripts(world)
            await follower.start()
        await until(lambda: scripts(world) == [NEW] * 2 * DATABASES)
        await trio.sleep(10)
        assert await running(world) == pods

        assert await Client(world).delete_a_pod()
        for pod in world.stores()[0].view().list(Pod):
            assert pod.metadata.uid in pods or pod.metadata.name[:2] != "db" or script_of(pod) == NEW


async def test_a_restored_backup_is_migrated(autojump_clock):
    async with world_of(4) as world:
        pods = await with_old_databases(world)
        backup = back_up(world)
        assert await next(each for each in world.stores() if each.leads).transfer_leadership()
        await until(lambda: OLD not in scripts(world))
        await restore(world, backup)
        await trio.sleep(10)
        assert scripts(world) == [NEW] * 2 * DATABASES
        assert await running(world) == pods
