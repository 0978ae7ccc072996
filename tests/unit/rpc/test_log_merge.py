"""Tests of the log merger, on a virtual clock."""

from __future__ import annotations

import random
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from orchestr8 import limits
from orchestr8.api.pods.log_lines import LogLine
from orchestr8.rpc.log_merge import LogMerger
from tests.support.seeds import seeds


def lines(*times, size=1):
    return [LogLine(at, "", "", "", "", b"x" * size) for at in times]


@asynccontextmanager
async def merging(*behind):
    """Yield a merger, its sources, and a list of (send time, line timestamp) for the lines that it sends."""
    merger, sent = LogMerger(0.5), []
    sources = [merger.add(is_behind=each) for each in behind]

    async def send(batch):
        sent.extend((trio.current_time(), line.at) for line in batch)
        await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(merger.run, send, trio.lowlevel.checkpoint)
        yield merger, sources, sent
        for source in sources:
            merger.remove(source)
        merger.finish()


@pytest.mark.parametrize("seed", seeds(5))
async def test_backlog_is_sorted_however_slow_a_source_is(seed, autojump_clock):
    rng = random.Random(seed)
    logs = [sorted(rng.random() for _ in range(rng.choice((0, 5, 600)))) for _ in range(4)]

    async def feed(source, times):
        for start in range(0, len(times), 50):
            await trio.sleep(rng.choice((0, 0, 3)))
            await merger.put(source, lines(*times[start : start + 50], size=1_000))
            assert source.waiting_bytes <= limits.LOG_MERGE_BYTES
        merger.caught_up(source)

    async with merging(*[True] * 4) as (merger, sources, sent), trio.open_nursery() as nursery:
        for source, times in zip(sources, logs, strict=True):
            nursery.start_soon(feed, source, times)
    assert [at for _, at in sent] == sorted(at for times in logs for at in times)


async def test_new_line_is_delayed_so_that_an_earlier_one_can_overtake(autojump_clock):
    async with merging(False, False) as (merger, (near, far), sent):
        await merger.put(near, lines(2))
        await trio.sleep(0.25)
        await merger.put(far, lines(1, 3))
    assert sent == [(0.5, 1), (0.5, 2), (0.75, 3)]


async def test_future_timestamps_and_floods_do_not_stall_the_output(autojump_clock):
    async with merging(False, False) as (merger, (ahead, other), sent):
        await merger.put(ahead, lines(3_600))
        for at in range(8):
            await merger.put(other, lines(at))
            await trio.sleep(0.25)
        assert (0.5, 3_600) in sent
        await merger.put(other, lines(*range(10, 2_000)))
        await trio.testing.wait_all_tasks_blocked()
        assert sent[-1] == (2.0, 1_999)
