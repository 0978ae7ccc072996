"""Tests of how the clock distinguishes a step from the passing of time."""

from __future__ import annotations

import datetime as dt
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.util.clock import Clock

DAY = 86_400


class WrongClock(Clock):
    ahead_seconds = 0

    def now(self):
        return super().now() + dt.timedelta(seconds=self.ahead_seconds)


@asynccontextmanager
async def running(file, ahead_seconds=0):
    clock = WrongClock(1_800_000_000)
    clock.ahead_seconds = ahead_seconds
    async with trio.open_nursery() as nursery:
        await nursery.start(clock.watch_steps, file)
        yield clock
        nursery.cancel_scope.cancel()


async def test_jump_across_restarts_counts_only_after_a_day_of_running(tmp_path, autojump_clock):
    (file := tmp_path / "clock").write_text("damaged")
    async with running(file) as clock:
        autojump_clock.jump(30 * DAY)
        assert not clock.skipped()
    for _ in range(2):
        async with running(file, 400 * DAY) as clock:
            assert clock.skipped() == dt.timedelta(days=400)
            autojump_clock.jump(DAY / 2)
    assert not clock.skipped()


async def test_correction_undoes_a_jump_and_later_data_ages_normally(autojump_clock):
    async with running(None) as clock:
        before = clock.now()
        for _ in range(40):
            clock.ahead_seconds += 2 * DAY
            assert clock.settled_now() == before and clock.settled_now(clock.now()) == clock.now()
        clock.ahead_seconds = 0
        assert clock.settled_now() == before


@pytest.mark.parametrize(("seconds", "is_step"), [(-3600, True), (3600, True), (5, False)])
async def test_step_ends_a_sleep(autojump_clock, seconds, is_step):
    async with running(None) as clock:
        clock.ahead_seconds = seconds
        assert await clock.sleep_unless_stepped(30) == is_step
