"""Tests that work in a disk thread completes even if the waiting task is cancelled."""

from __future__ import annotations

import os
import threading

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from orchestr8.raft.files.worker_thread import WorkerThread


@pytest.fixture
async def thread():
    descriptors = len(os.listdir("/proc/self/fd"))
    made = WorkerThread("test")
    made.start()
    yield made
    made.stop()
    assert len(os.listdir("/proc/self/fd")) <= descriptors


async def test_each_waiter_gets_its_own_result_or_error(thread):
    first, failing, last = thread.begin(lambda: 1), thread.begin(lambda: 1 // 0), thread.begin(lambda: 3)
    assert await last() == 3
    with pytest.raises(ZeroDivisionError):
        await failing()
    assert await first() == 1
    assert await thread.run(lambda: 4) == 4


async def test_cancellation_is_delivered_after_the_result(thread):
    may_end, scope, happened = threading.Event(), trio.CancelScope(), []

    async def wait():
        with scope:
            happened.append(await thread.run(may_end.wait))
            await trio.lowlevel.checkpoint()
            happened.append("went on")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait)
        await wait_all_tasks_blocked()
        scope.cancel()
        await wait_all_tasks_blocked()
        may_end.set()
    assert happened == [True]
    assert scope.cancelled_caught
