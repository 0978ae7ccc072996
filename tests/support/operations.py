"""Run the leader's task for long work on an in-process store."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio

from orchestr8.master.leader_tasks import JOB_SOURCES
from orchestr8.master.operations.runner import run_operations

REQUESTS = JOB_SOURCES[:1]


async def lead(deps, seconds, sources=JOB_SOURCES):
    """Run a new leader for a while."""
    with trio.move_on_after(seconds):
        await run_operations(deps.store, deps, sources)


@asynccontextmanager
async def running_requests(deps):
    """Run the operations that users request during the block."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_operations, deps.store, deps, REQUESTS)
        yield
        nursery.cancel_scope.cancel()
