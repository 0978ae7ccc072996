"""Tests that a worker distinguishes its own stall from a master that does not respond."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from tests.support.agent.world import world


@pytest.mark.parametrize("is_stalled", [True, False])
async def test_session_survives_only_a_timeout_that_the_worker_caused(
    is_stalled: bool, autojump_clock: MockClock
) -> None:
    async with world(masters=("m1",)) as w:
        await w.cluster.until(lambda: bool(w.cluster.heartbeats))
        session = w.connection()
        w.wire.cut_one_way("m1", "w1")
        await trio.sleep(1.5)  # a heartbeat is now waiting for its response
        if is_stalled:
            autojump_clock.jump(6)
            await trio.sleep(0.1)
        else:
            await trio.sleep(6)
        w.wire.heal()
        await trio.sleep(10)
        assert (w.connection() is session) == is_stalled
