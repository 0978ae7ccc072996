"""Tests of resizing a session's terminal while Podman is still starting the process."""

from __future__ import annotations

import math

import pytest
import trio

from orchestr8.worker.runtime import sessions


@pytest.mark.parametrize(("ready_at", "expected"), [(0, [("120", "40")]), (2, [("120", "40")]), (math.inf, [])])
async def test_resize_waits_a_limited_time_for_the_terminal(monkeypatch, autojump_clock, ready_at, expected):
    sizes = []

    async def request(socket_path, method, path, *, query):
        if trio.current_time() < ready_at:
            return 409, b""
        sizes.append((query["w"], query["h"]))
        return 201, b""

    monkeypatch.setattr(sessions, "request", request)
    with trio.fail_after(5):
        await sessions.PodmanStreams("/nonexistent", "/exec/1", None, b"", tty=True).resize(120, 40)
    assert sizes == expected
