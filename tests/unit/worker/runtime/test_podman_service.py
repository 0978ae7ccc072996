"""Tests of Podman's API service: waiting for the one that systemd runs, and reusing that of a killed worker."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import trio.testing

from orchestr8.worker.runtime import podman_service
from orchestr8.worker.runtime.base import RuntimeUnavailable
from orchestr8.worker.runtime.podman import open_podman
from orchestr8.worker.runtime.podman_service import is_service_answering, open_service

# A server that responds to every request on a Unix socket as Podman does to a ping.
PONG = """
import os, socket, sys
if os.environ.get("LISTEN_PID") == str(os.getpid()):
    listener = socket.socket(fileno=3)
    listener.setblocking(True)
else:
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(sys.argv[1])
    listener.listen()
open(sys.argv[2], "a").write("x")
while True:
    connection, _ = listener.accept()
    if connection.recv(4096):
        connection.sendall(b"HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\n\\r\\nOK")
    connection.close()
"""


async def test_unresponsive_foreign_socket_is_kept_and_does_not_block_startup(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    socket_path = tmp_path / "podman.sock"
    socket_path.touch()
    async with open_service(str(socket_path), foreign=True, wait_seconds=2.0) as answering:
        assert not answering and trio.current_time() == 2.0
    assert socket_path.exists()


async def test_failed_check_of_overlayfs_is_forgotten_until_one_succeeds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.testing.MockClock
) -> None:
    monkeypatch.setattr(podman_service, "_OVERLAY_CHECKS", tmp_path)
    failed = tmp_path / "overlay-false"
    async with open_service(str(tmp_path / "podman.sock"), foreign=True, wait_seconds=1.0):
        for _ in range(2):
            failed.write_text("unable to create kernel-style whiteout")
            await trio.sleep(10)
            assert not failed.exists()
        (tmp_path / "overlay-true").touch()
        await trio.sleep(10)
        assert (tmp_path / "overlay-true").exists()


@pytest.mark.parametrize("program", ["false", "no-such-program"])
async def test_runtime_is_unavailable_if_podman_cannot_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: str
) -> None:
    monkeypatch.setattr(podman_service, "service_command", lambda *, systemd: [program])
    async with open_podman(str(tmp_path / "podman.sock"), wait_seconds=0.1) as runtime:
        with pytest.raises(RuntimeUnavailable):
            await runtime.ping()


async def test_killed_workers_service_is_reused_and_replaced_on_exit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    socket_path = str(tmp_path / "podman.sock")
    starts = tmp_path / "starts"
    command = [sys.executable, "-c", PONG, socket_path, str(starts)]
    monkeypatch.setattr(podman_service, "service_command", lambda *, systemd: command)
    with subprocess.Popen(command) as old, trio.fail_after(20):
        while not await is_service_answering(socket_path):  # noqa: ASYNC110 - another process creates the socket
            await trio.sleep(0.01)
        async with open_service(socket_path):
            assert starts.read_text() == "x"
            old.kill()
            while not (starts.read_text() == "xx" and await is_service_answering(socket_path)):  # noqa: ASYNC110
                await trio.sleep(0.01)
