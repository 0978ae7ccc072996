"""Tests of when builds start. A build named ``shop/a`` belongs to a preview of the namespace shop."""

from __future__ import annotations

import math

import pytest
import trio

from orchestr8.util.build_queue import BuildQueue, QueueLimits

HUNG = math.inf


async def start_times(*builds):
    """Run (arrival, name, duration) for an hour, and return the names and start times in order."""
    queue, started, zero = BuildQueue(QueueLimits(6, 3, 2), 90), [], trio.current_time()

    async def run(arrival, name, seconds):
        await trio.sleep(arrival)
        with queue.join(name, name.rpartition("/")[0]) as build:
            await queue.wait_for_start(build)
            started.append((name, round(trio.current_time() - zero)))
            await trio.sleep(seconds)

    with trio.move_on_after(3600):
        async with trio.open_nursery() as nursery:
            for each in builds:
                nursery.start_soon(run, *each)
    return started


@pytest.mark.parametrize("hung", ["shop", "shop/a"])
@pytest.mark.parametrize("name", ["shop", "shop/a", "shop/b", "bank", "bank/a"])
async def test_hung_build_blocks_only_its_own_namespace(autojump_clock, hung, name):
    started = await start_times((0, hung, HUNG), (10, name, 5), (600, name, 5))
    assert started[1:] == ([] if name == hung else [(name, 90), (name, 600)])


async def test_short_builds_run_alone_in_turns_and_production_goes_first(autojump_clock):
    names = ["shop", "shop/a", "shop/b", "bank/a", "shop", "shop", "bank"]
    started = await start_times(*((at, name, 10) for at, name in enumerate(names)))
    order = ["shop", "bank", "shop", "shop", "bank/a", "shop/a", "shop/b"]
    assert started == [(name, 10 * index) for index, name in enumerate(order)]


async def test_wait_is_limited_however_many_builds_start_meanwhile(autojump_clock):
    started = await start_times((0, "a", HUNG), (1, "b", HUNG), (2, "c", HUNG), (80, "d", HUNG))
    assert started == [("a", 0), ("b", 90), ("c", 92), ("d", 170)]


async def test_preview_that_has_waited_longer_does_not_start_before_production(autojump_clock):
    started = await start_times((0, "a", HUNG), (1, "b", HUNG), (5, "shop/a", HUNG), (92, "shop", HUNG))
    assert dict(started) == {"a": 0, "b": 90, "shop": 95, "shop/a": 95}


async def test_previews_cannot_fill_a_node_and_the_total_is_bounded(autojump_clock):
    names = [*(f"{source}/{number}" for source in ("shop", "bank") for number in range(20)), *"abcde"]
    started = await start_times(*((100 * (name in "abcde") + at, name, HUNG) for at, name in enumerate(names)))
    assert [name for name, _ in started] == ["shop/0", "shop/1", "bank/0", "a", "b", "c"]


async def test_cancelled_builds_leave_nothing_behind(autojump_clock):
    queue = BuildQueue(QueueLimits(1, 1, 1))
    with queue.join("a", ""), trio.move_on_after(5), queue.join("b", "") as build:
        await queue.wait_for_start(build)
    with queue.join("c", "") as build:
        assert build.has_started and not queue.count_waiting("b")
