"""Tests of a session's terminal and stdin while Podman is slow or conmon is busy."""

from __future__ import annotations

import math
import os
from pathlib import Path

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


def test_stdin_is_found_although_the_monitor_closes_another_descriptor(monkeypatch, tmp_path):
    reader, writer = os.pipe()
    pid, readlink = os.getpid(), Path.readlink
    stdin, descriptors = Path(f"/proc/{pid}/fd/0"), Path(f"/proc/{pid}/fd")
    with monkeypatch.context() as patch:
        patch.setattr(Path, "readlink", lambda path: readlink(descriptors / str(reader) if path == stdin else path))
        patch.setattr(Path, "iterdir", lambda path: [tmp_path / "closed", descriptors / str(writer)])
        opened = sessions.open_stdin(pid, pid)
    assert os.path.sameopenfile(opened, reader)
    for descriptor in (reader, writer, opened):
        os.close(descriptor)
