"""Tests of the store's two timeouts: a short one without a leader, and the caller's deadline with one."""

from __future__ import annotations

import pytest
import trio

from orchestr8.errors import NoQuorum, OutcomeUnknown, Unavailable
from orchestr8.raft.timeouts import Answer, TimeLimit, Waits, patience_seconds
from tests.simulation.raft.cluster import put, running


async def test_each_wait_times_out_at_its_own_deadline(autojump_clock, nursery) -> None:
    waits, ended = Waits(lambda: False), {}
    nursery.start_soon(waits.run)

    async def wait(due: float) -> None:
        with pytest.raises(trio.TooSlowError):
            await waits.wait(Answer(), TimeLimit(due, due))
        ended[due] = trio.current_time()

    async with trio.open_nursery() as callers:
        for due in (9.0, 3.0, 7.0, 1.0):
            callers.start_soon(wait, due)
            await trio.testing.wait_all_tasks_blocked()
    assert ended == {due: due for due in (1.0, 3.0, 7.0, 9.0)}


async def test_response_for_a_cancelled_caller_is_ignored(autojump_clock, nursery) -> None:
    waits, answer = Waits(lambda: True), Answer()
    nursery.start_soon(waits.run)
    with trio.move_on_after(1):
        await waits.wait(answer, TimeLimit(5, 5))
    answer.set("late")
    await trio.sleep(10)
    assert trio.current_time() == 11


@pytest.mark.parametrize(("slow_seconds", "succeeds"), [(20, True), (100, False)])
async def test_write_on_a_slow_leader_gets_the_full_deadline(autojump_clock, slow_seconds, succeeds) -> None:
    async with running(size=1) as cluster:
        await cluster.propose("m1", put("before"))
        started = trio.current_time()
        cluster.disks["m1"].slow_until = started + slow_seconds
        patience_seconds.set(5)
        if succeeds:
            assert await cluster.propose("m1", put("slow"), seconds=60) == 2
        else:
            with pytest.raises(OutcomeUnknown):
                await cluster.propose("m1", put("slow"), seconds=60)
        assert trio.current_time() - started == pytest.approx(min(slow_seconds, 60), abs=0.1)


@pytest.mark.parametrize("was_leader", [True, False])
async def test_partitioned_master_gives_up_after_the_no_leader_timeout(autojump_clock, was_leader) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        await cluster.converge()
        name = leader if was_leader else next(each for each in cluster.stores if each != leader)
        cluster.network.isolate(name, cluster.members)
        patience_seconds.set(5)
        started = trio.current_time()
        with pytest.raises((OutcomeUnknown, Unavailable)):
            await cluster.propose(name, put("lost"), seconds=60)
        with trio.fail_after(60), pytest.raises(NoQuorum):
            await cluster.stores[name].read_barrier()
        assert trio.current_time() - started == pytest.approx(10)
