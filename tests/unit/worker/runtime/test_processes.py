"""Tests of watching container processes and terminating exec monitors."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator

import pytest
import trio
import trio.testing

from orchestr8.worker.runtime import processes
from orchestr8.worker.runtime.processes import ProcessWatcher


@pytest.fixture
def process(monkeypatch: pytest.MonkeyPatch) -> Iterator[subprocess.Popen[bytes]]:
    """Start a process that counts as a container's process."""
    monkeypatch.setattr(processes, "is_in_container", lambda _pid, _container_id: True)
    with subprocess.Popen(["sleep", "1000"]) as started:
        yield started
        started.kill()


async def test_exit_is_reported_once(process: subprocess.Popen[bytes]) -> None:
    ends: list[tuple[str, str]] = []
    async with trio.open_nursery() as nursery:
        watched = ProcessWatcher(nursery, lambda *end: ends.append(end))
        assert watched.add("c", process.pid, 0) and watched.process_alive("c")
        process.kill()
        with trio.fail_after(20):
            await watched.wait_for_exit("c")
    assert ends == [("c", "exited")] and not watched.process_alive("c")


async def test_container_can_be_forgotten_before_its_watch_starts(process: subprocess.Popen[bytes]) -> None:
    ends: list[tuple[str, str]] = []
    async with trio.open_nursery() as nursery:
        watched = ProcessWatcher(nursery, lambda *end: ends.append(end))
        watched.add("c", process.pid, process.pid)
        watched.forget("c")
    assert not ends


@pytest.mark.parametrize("wrapped", ["no", "once", "past the start"])
def test_monitor_that_misses_the_first_signal_is_still_terminated(monkeypatch, wrapped) -> None:
    monkeypatch.setattr(processes, "_MONITOR_SECONDS", 60)
    script = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print("the session has ended", flush=True)
if os.fork():
    os.wait()
else:
    print(sum(bool(signal.sigtimedwait([signal.SIGTERM], 20)) for _ in range(2)))
"""
    session = f"session-of-{os.getpid()}"
    command = ["conmon", "-c", script, "--exec-attach", session]
    after_pid = 1 << 22 if wrapped == "once" else processes.read_last_pid()
    with subprocess.Popen(command, executable=sys.executable, stdout=subprocess.PIPE) as monitor:
        monitor.stdout.readline()
        if wrapped == "past the start":
            monkeypatch.setattr(processes, "read_last_pid", lambda: after_pid + 1)
            after_pid = 1 << 22
        processes.end_exec_monitor(session, after_pid)
        assert monitor.stdout.read() == b"2\n"
