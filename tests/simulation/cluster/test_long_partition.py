"""Test of a worker that is partitioned from all other hosts for ten minutes, keeps its pods running, and rejoins."""

from __future__ import annotations

import trio
from trio.testing import MockClock

from orchestr8.api.pods.pod import Pod
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client, deployment, service, stateful_set
from tests.simulation.cluster.queries import live_on, readiness, until, view_of, whole
from tests.simulation.cluster.world import world_of

_CUT_SECONDS = 600.0


async def test_worker_survives_a_ten_minute_partition(autojump_clock: MockClock) -> None:
    async with world_of(5, workers=3) as world:
        client = Client(world)
        for wanted in (deployment("web", 3), service("web"), stateful_set(checks.ORDERED, 3)):
            await client.create(wanted)
        await until(world, 60, "the cluster is whole", lambda view: len(view.list(Pod)) == 6)
        await whole(world)
        away = world.workers["w1"]
        mine = {pod.metadata.uid: pod for pod in view_of(world).pods_on("w1")}
        ordered = [pod for pod in mine.values() if pod.metadata.labels["app"] == checks.ORDERED]
        assert ordered and len(mine) > len(ordered), "it has pods of both kinds"
        started = {sandbox.pod_uid: sandbox.containers[0].started_at for sandbox in await checks.live_sandboxes(away)}

        world.network.isolate("w1", [*world.masters, *world.workers])
        await until(world, 6.5, "NotReady within its lease", lambda view: readiness(view, "w1") == "Unknown")
        elsewhere = ("w2", "w3")
        await until(
            world,
            10,
            "the Deployment's pods run elsewhere",
            lambda view: sum(len(live_on(view, "web", node)) for node in elsewhere) == 3,
        )
        with trio.move_on_after(_CUT_SECONDS):
            while True:
                assert not await checks.no_name_twice(world)
                assert not await checks.no_pod_on_two_nodes(world)
                await trio.sleep(1.0)
        now = {sandbox.pod_uid: sandbox.containers[0].started_at for sandbox in await checks.live_sandboxes(away)}
        assert now == started, "its pods ran on, none was started again"
        for pod in ordered:
            kept = view_of(world).get(Pod, "default", pod.metadata.name)
            assert kept is not None and kept.metadata.uid == pod.metadata.uid, "the number was not given again"

        world.heal()
        await until(world, 20, "Ready again", lambda view: readiness(view, "w1") == "True")
        with trio.fail_after(15):
            while any(box.pod_uid in mine for box in await checks.live_sandboxes(away)):  # noqa: ASYNC110 - virtual
                await trio.sleep(0.1)
        with trio.fail_after(60):
            while await checks.converged(world):
                assert not await checks.no_name_twice(world)
                await trio.sleep(0.2)
