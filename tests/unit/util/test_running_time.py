"""Tests of the timeout that skips stalls."""

import pytest
import trio

from orchestr8.util.running_time import move_on_after_running


@pytest.mark.parametrize(("stall_seconds", "expected"), [(0, 1.5), (10, 11.3)])
async def test_timeout_does_not_count_a_stall(stall_seconds, expected, autojump_clock):
    with move_on_after_running(1.5) as scope:
        await trio.sleep(0.55)
        autojump_clock.jump(stall_seconds)
        await trio.sleep_forever()
    assert scope.cancelled_caught and trio.current_time() == pytest.approx(expected)


async def test_each_timeout_counts_from_its_own_start(autojump_clock):
    ends = {}

    async def wait(start, seconds, work_seconds):
        await trio.sleep(start)
        with move_on_after_running(seconds):
            await trio.sleep(work_seconds)
        ends[start] = trio.current_time()

    async with trio.open_nursery() as nursery:
        for each in ((0, 1, 9), (0.03, 0.5, 9), (0.26, 5, 0.01), (3, 1, 9)):
            nursery.start_soon(wait, *each)
    assert ends == pytest.approx({0: 1, 0.03: 0.53, 0.26: 0.27, 3: 4})
