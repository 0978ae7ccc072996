"""Tests that Podman is asked for its configuration only until it has responded."""

from __future__ import annotations

import pytest
import trio

from orchestr8.worker.runtime.base import RuntimeUnavailable
from orchestr8.worker.runtime.client import PodmanClient, PodmanResponse


async def test_concurrent_readers_share_one_call_and_a_failure_is_not_cached(monkeypatch):
    calls = []

    async def call(self, method, path):
        calls.append(path)
        await trio.lowlevel.checkpoint()
        if len(calls) == 1:
            raise RuntimeUnavailable("podman is starting")
        return PodmanResponse(200, b'{"host": {}}', "")

    monkeypatch.setattr(PodmanClient, "call", call)
    client = PodmanClient("/nonexistent")
    with pytest.raises(RuntimeUnavailable):
        await client.read_info()
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(client.read_info)
    assert await client.read_info() == {"host": {}} and calls == ["/info"] * 2
