"""Tests of a session's terminal and stdin while Podman is slow or conmon is busy."""

from __future__ import annotations

import contextlib
import math
import os
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from orchestr8.worker.runtime import sessions
from orchestr8.worker.runtime.base import AttachSpec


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


@pytest.fixture
def podman(monkeypatch):
    """Fake a Podman that takes a second to attach to a container. ``eofs`` counts how often stdin was closed."""
    fake = SimpleNamespace(is_running=True, eofs=0)

    async def send_eof():
        fake.eofs += 1

    @contextlib.asynccontextmanager
    async def open_attach(*arguments, **options):
        await trio.sleep(1)
        yield SimpleNamespace(send_eof=send_eof)

    monkeypatch.setattr(sessions, "open_attach", open_attach)
    monkeypatch.setattr(sessions, "open_stdin", lambda pid, monitor_pid: os.open(os.devnull, os.O_WRONLY))
    monkeypatch.setattr(sessions, "follow_output", lambda path, wait_for_exit: contextlib.nullcontext())
    monkeypatch.setattr(sessions, "is_in_container", lambda pid, container_id: fake.is_running)
    return fake


def attach_once():
    inspected = {"Id": "c1", "State": {"Pid": 7}, "HostConfig": {"LogConfig": {"Path": "/nonexistent"}}}
    spec = AttachSpec(stdin=True, stdin_once=True)
    return sessions.open_attachment("/nonexistent", inspected, spec, trio.sleep_forever)


@pytest.mark.parametrize(("is_running", "eofs"), [(True, 1), (False, 0)])
async def test_detaching_closes_stdin_only_if_the_container_still_runs(podman, autojump_clock, is_running, eofs):
    async with attach_once():
        podman.is_running = is_running
    assert podman.eofs == eofs


async def test_stdin_is_closed_although_the_client_leaves_right_after_its_input(podman, autojump_clock):
    async with attach_once() as session:
        with trio.move_on_after(0.5):
            await session.send_eof()
    assert podman.eofs == 1
