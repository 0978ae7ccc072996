"""Tests that a master that rejoined with an empty disk is never confused with its previous incarnation."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from orchestr8.raft.membership.members import INVITED, AddMember, ReplaceMember
from tests.simulation.raft.cluster import put, running
from tests.simulation.raft.disk import SimDisk
from tests.support.seeds import seeds


@pytest.mark.parametrize("seed", seeds(4))
async def test_masters_that_join_concurrently_each_sync_once(autojump_clock: MockClock, seed: int) -> None:
    """The first to join still lists the other as invited. That must not make the other discard its data."""
    async with running(size=1, seed=seed) as cluster:
        leader = cluster.stores[await cluster.wait_leader()]
        for name in ("m2", "m3"):
            await leader.change_members(AddMember(name, f"{name}:7443"))
            cluster.members = {**cluster.members, name: f"{name}:7443"}
            cluster.disks[name] = SimDisk(cluster.random)
        cluster.launch("m2", "m3")
        seen = set()
        for _ in range(400):
            seen |= {(name, each.id) for name, each in leader.members().members.items() if each.id != INVITED}
            await trio.sleep(0.05)
        assert sorted(name for name, _ in seen) == list(leader.members().voters) == ["m1", "m2", "m3"]
        assert not leader.status().stale_disks


async def test_acks_of_a_replaced_master_do_not_promote_its_successor(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        name = await cluster.wait_leader()
        leader = cluster.stores[name]
        replaced, other = (each for each in cluster.members if each != name)
        await cluster.propose(name, put("before"))
        cluster.network.slow(name, other, 0.5, 1.0)  # the old incarnation stays connected until the change commits
        await leader.change_members(ReplaceMember(replaced, "never-started", cluster.members[replaced]))
        await cluster.propose(name, put("after"))
        await trio.sleep(3)
        assert leader.members().learners == (replaced,)


async def test_lagging_master_does_not_mark_a_new_incarnation_as_stale(autojump_clock: MockClock) -> None:
    async with running(size=5) as cluster:
        lost = await cluster.wait_leader()
        await cluster.propose(lost, put("before"))
        await cluster.converge()
        await cluster.kill(lost)
        leader = await cluster.wait_leader()
        lagging = next(each for each in cluster.members if each not in (lost, leader))
        cluster.network.isolate(lagging, set(cluster.members) - {lost})
        cluster.network.slow(leader, lost, 1.0, 20.0)  # keep the new incarnation's log empty for a while
        cluster.disks[lost].lose()
        cluster.launch(lost)
        await trio.sleep(30)
        assert cluster.stores[lost].members().members[lost].id
        assert not cluster.stores[lost].status().stale_disks
