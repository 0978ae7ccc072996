"""Tests of the delay before a deleted pod stops."""

from __future__ import annotations

from functools import partial
from unittest.mock import AsyncMock, Mock

import trio

from orchestr8.worker.agent.pods import termination
from orchestr8.worker.agent.pods.stop_delay import StopDelay


async def test_pod_serves_until_the_nodes_confirm(autojump_clock, monkeypatch, nursery):
    """A pod task spins if it plans to restart a container, but the step then finds that the pod no longer serves."""
    monkeypatch.setattr(termination, "serves_until", lambda latest, *_: latest)
    delay = StopDelay("uid", list, partial(trio.sleep, 5.5), AsyncMock(), AsyncMock(return_value=False), Mock())
    delay.record_deletion(trio.current_time(), 30, is_first=True)
    for second in range(8):
        now = trio.current_time()
        assert (delay.advance(now, nursery) > now, delay.is_serving(now)) == (second <= 5, second <= 5)
        await trio.sleep(1)
