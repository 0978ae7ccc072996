"""Tests that starts do not wait behind removals, and that neither can block the other for long."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from orchestr8.worker.agent.pods import step_queue
from orchestr8.worker.agent.pods.step_queue import STARTS_AT_ONCE, StepQueue
from tests.support.agent.world import pod, world


async def hold_start_slot(queue: StepQueue, seconds: float) -> None:
    async with queue.start_slot("shop"):
        await trio.sleep(seconds)


async def test_removal_waits_until_the_starts_have_finished(autojump_clock: MockClock) -> None:
    queue = StepQueue()
    async with trio.open_nursery() as nursery:
        for _ in range(2 * STARTS_AT_ONCE):
            nursery.start_soon(hold_start_slot, queue, 1)
        await trio.sleep(0.12)
        async with queue.removal_slot("shop"):
            assert not nursery.child_tasks


async def test_constant_starts_do_not_starve_a_removal(autojump_clock: MockClock) -> None:
    queue = StepQueue()
    async with trio.open_nursery() as nursery:
        for _ in range(3 * STARTS_AT_ONCE):
            nursery.start_soon(hold_start_slot, queue, step_queue.REMOVAL_DELAY_SECONDS / 2)
        await trio.sleep(0.12)
        async with queue.removal_slot("shop"):
            assert nursery.child_tasks


async def test_steps_that_hang_give_up_their_slots(autojump_clock: MockClock) -> None:
    queue = StepQueue()
    async with trio.open_nursery() as nursery:
        for _ in range(STARTS_AT_ONCE):
            nursery.start_soon(hold_start_slot, queue, 3600)
        await trio.sleep(0.12)
        async with queue.start_slot("shop"):
            assert len(nursery.child_tasks) == STARTS_AT_ONCE


@pytest.mark.slow
async def test_new_pod_starts_before_stopped_pods_are_removed(autojump_clock: MockClock) -> None:
    async with world() as w:
        old = [pod(f"old-{number}") for number in range(10)]
        for each in old:
            w.cluster.put(each)
        await w.cluster.until(lambda: all(w.cluster.ready(each.metadata.uid) for each in old))
        w.runtime.delay_seconds = lambda verb: 20 if verb == "remove_sandbox" else 0
        for each in old:
            w.cluster.remove(each)
        w.cluster.put(pod("new"))
        await w.cluster.until(lambda: w.cluster.ready("uid-new"))
        assert len(await w.runtime.list_sandboxes()) == len(old) + 1
        await trio.sleep(60)
        assert [each.pod_uid for each in await w.runtime.list_sandboxes()] == ["uid-new"]


@pytest.mark.slow
async def test_pods_that_are_deleted_while_queued_are_never_created(autojump_clock: MockClock) -> None:
    async with world() as w:
        calls: list[str] = []
        w.runtime.fail = calls.append
        w.runtime.delay_seconds = lambda verb: 8 if verb == "create_sandbox" else 0
        old = [pod(f"old-{number}") for number in range(3 * STARTS_AT_ONCE)]
        for each in old:
            w.cluster.put(each)
        await trio.sleep(4)
        for each in old:
            w.cluster.remove(each)
        w.cluster.put(pod("new"))
        await w.cluster.until(lambda: w.cluster.ready("uid-new"))
        assert calls.count("create_sandbox") == STARTS_AT_ONCE + 1


async def test_another_namespace_gets_the_next_free_slot(autojump_clock: MockClock) -> None:
    queue = StepQueue()
    async with trio.open_nursery() as nursery:
        for _ in range(10 * STARTS_AT_ONCE):
            nursery.start_soon(hold_start_slot, queue, 1)
        await trio.sleep(0.12)
        async with queue.start_slot("other"):
            assert len(nursery.child_tasks) >= 8 * STARTS_AT_ONCE
