"""Tests that followers quickly replace a leader whose host is gone, and keep one that is only slow or far away."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.errors import Forbidden
from orchestr8.raft.leader_probe import LeaderProbe
from tests.simulation.raft.cluster import Cluster, put, running
from tests.support.seeds import seeds

TARGET_SECONDS = 0.6


async def settled(cluster: Cluster) -> tuple[str, list[str]]:
    """Return the leader and the followers of a cluster that has been idle for a random time."""
    leader = await cluster.wait_leader()
    await cluster.propose(leader, put("first"))
    await trio.sleep(cluster.random.uniform(2, 3))
    return leader, [name for name in cluster.members if name != leader]


async def seconds_to_write(cluster: Cluster, name: str) -> float:
    started = trio.current_time()
    await cluster.propose(name, put("next", str(started)))
    return trio.current_time() - started


async def keep_writing(cluster: Cluster, name: str) -> None:
    while True:
        await seconds_to_write(cluster, name)


def terms(cluster: Cluster) -> set[int]:
    return {store.status().term for store in cluster.stores.values()}


@pytest.mark.parametrize("seed", seeds(5))
@pytest.mark.parametrize(("size", "is_busy"), [(3, False), (3, True), (5, False)])
async def test_write_succeeds_soon_after_the_leaders_host_is_lost(
    size: int, is_busy: bool, seed: int, autojump_clock: MockClock
) -> None:
    async with running(size, seed) as cluster, trio.open_nursery() as nursery:
        leader, followers = await settled(cluster)
        if is_busy:
            nursery.start_soon(keep_writing, cluster, followers[1])
            await trio.sleep(cluster.random.uniform(0.05, 0.1))
        cluster.network.isolate(leader, followers)
        assert await seconds_to_write(cluster, followers[0]) < TARGET_SECONDS
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("seed", seeds(5))
async def test_new_leader_updates_a_lagging_follower_before_its_next_heartbeat(
    seed: int, autojump_clock: MockClock
) -> None:
    async with running(3, seed) as cluster:
        leader, (current, lagging) = await settled(cluster)
        cluster.network.isolate(leader, [lagging])
        await seconds_to_write(cluster, current)
        cluster.network.isolate(leader, [current, lagging])
        with trio.fail_after(10):
            while cluster.stores[current].status().leader != current:  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.005)
        assert await seconds_to_write(cluster, current) < limits.APPEND_PERIOD_SECONDS / 2


@pytest.mark.parametrize("seed", seeds(5))
async def test_leader_that_stalls_for_less_than_the_election_timeout_is_kept(
    seed: int, autojump_clock: MockClock
) -> None:
    async with running(3, seed) as cluster, trio.open_nursery() as nursery:
        leader, followers = await settled(cluster)
        before = terms(cluster)
        for name in followers:
            nursery.start_soon(keep_writing, cluster, name)
        for _ in range(3):
            await trio.sleep(0.05)
            cluster.network.stopped.add(leader)
            await trio.sleep(0.9 * limits.ELECTION_SECONDS_MIN)
            cluster.network.resume(leader)
        assert terms(cluster) == before
        nursery.cancel_scope.cancel()


async def test_leader_behind_a_wan_survives_a_short_outage(autojump_clock: MockClock) -> None:
    async with running(3, delay_seconds=(0.01, 0.02)) as cluster, trio.open_nursery() as nursery:
        leader, followers = await settled(cluster)
        before = terms(cluster)
        for name in followers:
            nursery.start_soon(keep_writing, cluster, name)
        await trio.sleep(0.3)
        cluster.network.isolate(leader, followers)
        await trio.sleep(0.85 * limits.ELECTION_SECONDS_MIN)
        cluster.network.heal()
        await seconds_to_write(cluster, followers[0])
        assert terms(cluster) == before
        nursery.cancel_scope.cancel()


async def test_one_follower_cannot_depose_a_leader_that_the_other_reaches(autojump_clock: MockClock) -> None:
    async with running(3) as cluster:
        leader, (cut, _) = await settled(cluster)
        before = terms(cluster)
        await cluster.propose(leader, put("last"))
        cluster.network.cut(leader, cut)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(seconds_to_write, cluster, cut)
            await trio.sleep(TARGET_SECONDS)
            assert cluster.stores[cut].status().leader is None
            await trio.sleep(2)
            cluster.network.heal()
        assert terms(cluster) == before


async def test_follower_that_refuses_to_probe_leaves_the_election_timeout_in_place(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    async def refuse(*arguments: object) -> None:
        raise Forbidden("not a member")

    monkeypatch.setattr(LeaderProbe, "serve", refuse)
    async with running(3) as cluster:
        leader, followers = await settled(cluster)
        await cluster.propose(leader, put("last"))
        cluster.network.isolate(leader, followers)
        assert 0.9 * limits.ELECTION_SECONDS_MIN < await seconds_to_write(cluster, followers[0]) < 3
