"""Tests that a silent worker keeps its pods while its host is reachable, or while the whole site is booting."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.pods.pod import Pod
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.object_client import ObjectClient
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client, deployment, service
from tests.simulation.cluster.queries import live_on, readiness, until, view_of, whole
from tests.simulation.cluster.world import World, world_of


async def started(world: World, worker: str) -> dict[str, object]:
    """Return the start time of the first container of each pod on ``worker``."""
    boxes = await checks.live_sandboxes(world.workers[worker])
    return {box.pod_uid: box.containers[0].started_at for box in boxes}


async def _call(step: Callable[[], Awaitable[None] | None]) -> None:
    waits = step()
    if waits is not None:
        await waits


async def set_lease(world: World, duration: str | None) -> None:
    client = ObjectClient.acting_as(world.api()[0], Identity("admin", ("system:masters",)))
    settings = {"apiVersion": "orchestr8.io/v1", "kind": "ClusterSettings", "metadata": {"name": "cluster"}}
    target = client.target("orchestr8.io/v1", "ClusterSettings", "", "cluster")
    spec = {"nodes": {"leaseDuration": duration} if duration else {}}
    await client.apply(target, settings | {"spec": spec}, "test", force=True)


async def test_starved_or_killed_worker_keeps_its_pods_until_power_loss(
    autojump_clock: MockClock,
) -> None:
    async with world_of(7, workers=3) as world:
        client = Client(world)
        for wanted in (deployment("web", 3), service("web")):
            await client.create(wanted)
        await whole(world)
        before = {pod.metadata.uid for pod in live_on(view_of(world), "web", "w1")}
        containers = await started(world, "w1")
        assert before

        w1 = world.workers["w1"]
        for ends, comes_back in ((w1.starve, world.heal), (w1.kill, w1.start)):
            await _call(ends)
            seconds = await until(world, 42, "NotReady", lambda view: readiness(view, "w1") == "Unknown")
            assert seconds > 38, "a host that responds has the busy lease"
            assert not live_on(view_of(world), "web", "w1"), "its pods are out of Services"
            await trio.sleep(10)
            await _call(comes_back)
            await until(world, 10, "Ready again", lambda view: readiness(view, "w1") == "True")
            await whole(world)
            assert {pod.metadata.uid for pod in live_on(view_of(world), "web", "w1")} == before
            assert await started(world, "w1") == containers

        await w1.lose_power()
        await until(world, 5.2, "NotReady within its lease", lambda view: readiness(view, "w1") == "Unknown")
        elsewhere = ("w2", "w3")
        await until(
            world,
            5,
            "its pods run elsewhere",
            lambda view: sum(len(live_on(view, "web", on)) for on in elsewhere) == 3,
        )


async def test_shortened_lease_applies_before_the_previous_one_expires(autojump_clock: MockClock) -> None:
    async with world_of(7, workers=3) as world:
        await whole(world)
        await set_lease(world, "5m")
        await trio.sleep(10)  # every node is checked with the long lease
        await set_lease(world, None)
        await world.workers["w1"].lose_power()
        await until(world, 6, "NotReady within the default lease", lambda view: readiness(view, "w1") == "Unknown")


async def test_nodes_stay_ready_while_workers_and_masters_stall(autojump_clock: MockClock) -> None:
    async with world_of(9, workers=3) as world:
        for wanted in (deployment("web", 3), service("web")):
            await Client(world).create(wanted)
        await whole(world)

        def transitions() -> list[object]:
            view = view_of(world)
            return [find_condition(each, "Ready").last_transition_time for each in (*view.list(Node), *view.list(Pod))]

        before = transitions()
        for _ in range(6):
            for worker in world.random.sample(list(world.workers.values()), 2):
                worker.starve()
            for _ in range(2):
                await trio.sleep(world.random.uniform(3, 8))
                autojump_clock.jump(world.random.uniform(0.5, 6))  # every process stalls, including the leader
            world.heal()
            await trio.sleep(5)
        assert transitions() == before


async def test_a_host_that_boots_later_than_the_rest_of_its_site_keeps_its_pods(autojump_clock: MockClock) -> None:
    async with world_of(8, workers=3) as world:
        client = Client(world)
        for wanted in (deployment("web", 3), service("web")):
            await client.create(wanted)
        await whole(world)
        pods = {pod.metadata.uid: pod.spec.node_name for pod in view_of(world).pods_on("w1")}
        assert pods
        for worker in world.workers.values():
            await worker.lose_power()
        for master in world.masters.values():
            await master.kill()
        await trio.sleep(600)
        for master in world.masters.values():
            master.launch()
        for name in ("w2", "w3"):
            await world.workers[name].start()
        await trio.sleep(120)
        await world.workers["w1"].start()
        await whole(world)
        assert {pod.metadata.uid: pod.spec.node_name for pod in view_of(world).pods_on("w1")} == pods


async def stalled_nodes(world: World) -> list[list[str]]:
    """Return the nodes that each master's status reports as stalled."""
    reports = [await deps.status_fn() for deps in world.api()]
    return [[each["hurts"] for each in report["problems"] if each["reason"] == "NodeStalled"] for report in reports]


@pytest.mark.parametrize("masters", [1, 3])
@pytest.mark.parametrize("has_rebooted", [False, True])
async def test_restarted_masters_tell_a_stalled_worker_from_a_booting_host(
    autojump_clock: MockClock, masters: int, has_rebooted: bool
) -> None:
    async with world_of(8, masters=masters, workers=2) as world:
        for wanted in (deployment("web", 2), service("web")):
            await Client(world).create(wanted)
        await whole(world)
        w1, pods = world.workers["w1"], live_on(view_of(world), "web", "w1")
        assert pods and await stalled_nodes(world) == [[]] * masters
        for master in world.masters.values():
            await master.kill()
        if has_rebooted:
            await w1.lose_power()
            await w1.start()
        w1.starve()
        for master in world.masters.values():
            await master.start()
        if has_rebooted:
            await until(world, 10, "NotReady", lambda view: not live_on(view, "web", "w1"))
            assert await stalled_nodes(world) == [[]] * masters
        else:
            await trio.sleep(30)
            assert live_on(view_of(world), "web", "w1") == pods
            assert await stalled_nodes(world) == [["node w1"]] * masters
            world.heal()
            await trio.sleep(8)
            assert live_on(view_of(world), "web", "w1") == pods and await stalled_nodes(world) == [[]] * masters
