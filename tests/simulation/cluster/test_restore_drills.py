"""Tests of a running cluster that meets a restored copy of itself."""

from __future__ import annotations

import copy

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.cluster.node import Node
from orchestr8.master.status.report import has_quorum, master_list
from orchestr8.raft.membership import founding
from orchestr8.raft.membership.members import INVITED, Member
from orchestr8.raft.store import ReplicatedStore
from orchestr8.store.state import State
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client, deployment, service
from tests.simulation.cluster.queries import whole
from tests.simulation.cluster.world import SimMaster, World, world_of
from tests.simulation.raft.cluster import put

RESTORED_EPOCH = 1_800_000_000


def store(master: SimMaster) -> ReplicatedStore:
    assert master.deps is not None and isinstance(master.deps.store, ReplicatedStore)
    return master.deps.store


async def containers(world: World) -> set[tuple[str, object]]:
    boxes = [box for worker in world.workers.values() for box in await checks.live_sandboxes(worker)]
    return {(box.pod_uid, box.containers[0].started_at) for box in boxes}


async def back_up_and_deploy(world: World) -> list[bytes]:
    """Return a backup that lacks the pods of ``later``, so that a worker which follows it stops them."""
    client = Client(world)
    for wanted in (deployment("web", 3), service("web")):
        await client.create(wanted)
    await whole(world)
    backup = list(store(world.masters["m1"]).dump().chunks)
    await client.create(deployment("later", 2))
    await trio.sleep(20)
    assert len(await containers(world)) == 5
    return backup


async def restore(world: World, backup: list[bytes], name: str) -> SimMaster:
    """Start the master ``name`` of a new history on an empty disk, as `master init --restore` does."""
    site = copy.copy(world)
    site.members = {**world.members, name: f"{name}:7443"}
    master, state = SimMaster(site, name), State.load(backup)
    state.begin_new_history()
    invited = {other: Member(INVITED, at, voter=False) for other, at in world.members.items() if other != name}
    first = founding.new_history(
        name, site.members[name], invited, epoch=RESTORED_EPOCH, index=1_000, term=1, random=world.random
    )
    await founding.prepare(master.disk, first, state)
    await founding.complete(master.disk, name)
    await master.start()
    return master


async def assert_serves(masters: list[SimMaster]) -> None:
    for master in masters:
        assert (store(master).why_replaced(), store(master).members().epoch) == ("", 0)
        with trio.fail_after(10):
            await store(master).propose(put(master.name, str(trio.current_time())))


@pytest.mark.parametrize(
    ("masters", "meanwhile"),
    [(3, "healthy"), (3, "unreachable"), (3, "electing"), (3, "off"), (1, "healthy"), (1, "off")],
)
async def test_a_copy_on_a_spare_host_leaves_production_alone(
    autojump_clock: MockClock, masters: int, meanwhile: str
) -> None:
    async with world_of(3, masters=masters) as world:
        backup, production = await back_up_and_deploy(world), list(world.masters.values())
        before = await containers(world)
        if meanwhile == "unreachable":
            world.network.isolate("spare", [*world.masters, *world.workers])
        for master in production:
            if meanwhile == "off" or (meanwhile == "electing" and store(master).leads):
                await master.kill()
        spare = await restore(world, backup, "spare")
        await trio.sleep(10)
        world.heal()
        for master in production:
            if not master.running:
                await master.start()
            await trio.sleep(40)  # the first of three has no quorum for this long
        await assert_serves(production)
        assert await containers(world) == before
        assert store(spare).members().voters == ("spare",)
        assert not any(node.is_ready for node in store(spare).view().list(Node)), "it must not reach their workers"


async def test_a_quorum_outlasts_a_copy_at_the_address_of_one_of_its_masters(autojump_clock: MockClock) -> None:
    async with world_of(4) as world:
        backup = await back_up_and_deploy(world)
        before, (lost, *production) = await containers(world), world.masters.values()
        await lost.kill()
        restored = await restore(world, backup, "m1")
        await trio.sleep(30)
        await assert_serves(production)
        m2 = store(world.masters["m2"])
        assert "m1 runs a recovered or restored copy" in str(master_list(m2.status(), m2.members(), None)["problems"])

        for _ in range(6):  # each start shuffles the addresses
            for worker in world.workers.values():
                await worker.kill()
                await worker.start()
            await trio.sleep(10)
            assert await containers(world) == before
        for master in production:
            await master.kill()
        for master in production:
            await trio.sleep(40)
            await master.start()
        await trio.sleep(30)
        await assert_serves(production)
        assert await containers(world) == before
        assert store(restored).members().voters == ("m1",)


async def test_a_returning_master_stays_with_the_quorum_of_its_peers(autojump_clock: MockClock) -> None:
    async with world_of(5, masters=5, workers=2) as world:
        backup = await back_up_and_deploy(world)
        lost, returning, *others = world.masters.values()
        for master in (lost, returning):
            await master.kill()
        await restore(world, backup, "m1")
        await trio.sleep(60)
        await returning.start()
        await trio.sleep(30)
        await assert_serves([returning, *others])


@pytest.mark.parametrize("masters", [1, 3])
async def test_after_a_real_loss_the_workers_and_returning_masters_follow_the_restore(
    autojump_clock: MockClock, masters: int
) -> None:
    async with world_of(6, masters=masters) as world:
        backup = await back_up_and_deploy(world)
        before = await containers(world)
        for master in world.masters.values():
            await master.kill()
        restored = world.masters["m1"] = await restore(world, backup, "m1")
        await trio.sleep(15)
        kept = await containers(world)
        assert len(kept) == 3 and kept < before
        for master in list(world.masters.values())[1:]:
            await master.start()
        await trio.sleep(30)
        assert store(restored).members().voters == tuple(world.masters) and has_quorum(store(restored).status())
        assert await containers(world) == kept
