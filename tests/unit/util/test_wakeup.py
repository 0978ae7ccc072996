"""Tests that periodic tasks wake together, and of the timeout that skips stalls."""

from __future__ import annotations

import trio

from orchestr8.util.wakeup import Poll, next_tick


async def test_periodic_tasks_wake_together_and_within_their_period(autojump_clock) -> None:
    woken: dict[float, list[float]] = {1.0: [], 2.0: []}

    async def tick(delay_seconds: float, period_seconds: float) -> None:
        await trio.sleep(delay_seconds)
        while True:
            await trio.sleep_until(next_tick(period_seconds))
            woken[period_seconds].append(trio.current_time())

    with trio.move_on_after(4.5):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(tick, 0.3, 1.0)
            nursery.start_soon(tick, 0.7, 2.0)
    assert woken == {1.0: [1, 2, 3, 4], 2.0: [2, 4]}


async def test_a_poll_looks_often_at_first_and_then_at_its_longest_pause(autojump_clock) -> None:
    poll, pauses = Poll(0.1), []
    for _ in range(50):
        started = trio.current_time()
        await poll.pause()
        pauses.append(round(trio.current_time() - started, 3))
    assert (pauses[0], pauses[-1]) == (0.01, 0.1) and pauses == sorted(pauses)
