"""Notice at once that a container's process has ended, and end the monitors (conmon) that Podman leaves behind.

Podman's own events come in steps of 250 ms, and a container whose monitor was killed stays ``running`` for ever. A
pidfd, by contrast, becomes readable at the moment of the exit, so there is one per container and one per monitor. A pid
alone proves nothing, as the kernel uses numbers again. So a process counts as ours only while its control group carries
the container's id. The group's count of out-of-memory kills is read at that same moment, before Podman removes the
group.

After an exec that was started through the API, its monitor sleeps for 300 s before it lets Podman forget the session.
An exec probe every few seconds would pile up hundreds of them, and removing the container waits three seconds for them.
SIGTERM ends the sleep, and conmon cleans up at once.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import trio

_MONITOR_SECONDS = 2.0
_MONITOR_POLL_SECONDS = 0.01
CGROUP_ROOT = Path("/sys/fs/cgroup")


class ProcessWatcher:
    """Run one task per watched process in ``nursery``. All calls must come from trio's thread."""

    def __init__(self, nursery: trio.Nursery, on_end: Callable[[str, str], None]) -> None:
        """Call ``on_end(container_id, what)`` when a process ends. ``what`` is ``"exited"`` or ``"monitor-lost"``."""
        self._nursery = nursery
        self._on_end = on_end
        self._processes: dict[str, trio.CancelScope] = {}
        self._monitors: dict[str, trio.CancelScope] = {}
        self._ended: dict[str, trio.Event] = {}
        self._oom_kills: dict[str, int | None] = {}

    def add(self, container_id: str, pid: int, monitor_pid: int) -> bool:
        """Watch the process from now on, and return whether it is alive. Change nothing if it is watched already."""
        if container_id in self._processes:
            return True
        if not is_in_container(pid, container_id) or (descriptor := _open(pid)) is None:
            return False
        counter = _oom_counter(pid)
        self._ended[container_id] = trio.Event()
        scope = self._processes[container_id] = trio.CancelScope()
        self._nursery.start_soon(self._wait_process, container_id, scope, descriptor, counter)
        if monitor_pid and (monitor := _open(monitor_pid)) is not None:
            scope = self._monitors[container_id] = trio.CancelScope()
            self._nursery.start_soon(self._wait_monitor, container_id, scope, monitor)
        return True

    def process_alive(self, container_id: str) -> bool:
        return container_id in self._processes

    def monitor_alive(self, container_id: str) -> bool:
        return container_id in self._monitors

    def oom_kills(self, container_id: str) -> int | None:
        """Return the number of out-of-memory kills, or None if it is not known.

        It is not known if the process ended before it was watched, or if its control group was gone before it could be
        read.
        """
        return self._oom_kills.get(container_id)

    async def wait_ended(self, container_id: str) -> None:
        """Wait until the container has ended. Return at once for a container that is not watched."""
        if container_id in self._ended:
            await self._ended[container_id].wait()

    def forget(self, container_id: str) -> None:
        for scopes in (self._processes, self._monitors):
            if (scope := scopes.pop(container_id, None)) is not None:
                scope.cancel()
        self._oom_kills.pop(container_id, None)
        if (ended := self._ended.pop(container_id, None)) is not None:
            ended.set()

    async def _wait_process(
        self, container_id: str, scope: trio.CancelScope, descriptor: int, counter: Path | None
    ) -> None:
        with _closing(descriptor), scope:
            await trio.lowlevel.wait_readable(descriptor)
        if scope.cancel_called:  # ``forget`` was called, perhaps at the moment of the end
            return
        self._oom_kills[container_id] = _read_oom_kills(counter)
        self._processes.pop(container_id, None)
        self._ended[container_id].set()
        self._on_end(container_id, "exited")

    async def _wait_monitor(self, container_id: str, scope: trio.CancelScope, descriptor: int) -> None:
        with _closing(descriptor), scope:
            await trio.lowlevel.wait_readable(descriptor)
        if scope.cancel_called:
            return
        self._monitors.pop(container_id, None)
        if container_id in self._processes:
            self._on_end(container_id, "monitor-lost")


def is_in_container(pid: int, container_id: str) -> bool:
    """Tell whether the process is in the container's control group."""
    try:
        return pid > 0 and container_id in Path(f"/proc/{pid}/cgroup").read_text()
    except OSError:
        return False


def process_age_seconds(pid: int) -> float:
    """Return for how long the process has existed, or 0 if it has ended."""
    try:
        state, *fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return 0.0
    started_at = int(fields[18]) / os.sysconf("SC_CLK_TCK")  # proc_pid_stat(5): starttime
    return 0.0 if state == "Z" else time.clock_gettime(time.CLOCK_BOOTTIME) - started_at


@contextlib.contextmanager
def _closing(descriptor: int) -> Iterator[None]:
    """Close the descriptor at the end of the block, and tell trio, which may still watch it."""
    try:
        yield
    finally:
        trio.lowlevel.notify_closing(descriptor)
        os.close(descriptor)


def _open(pid: int) -> int | None:
    try:
        return os.pidfd_open(pid)
    except OSError:
        return None


def _oom_counter(pid: int) -> Path | None:
    """Return the file that counts kills in the process' own memory control group, of cgroup version 1 or 2."""
    try:
        lines = Path(f"/proc/{pid}/cgroup").read_text().splitlines()
    except OSError:
        return None
    entries = [line.split(":", 2) for line in lines]
    for _, controllers, path in entries:
        if "memory" in controllers.split(","):
            return CGROUP_ROOT / "memory" / path.lstrip("/") / "memory.oom_control"
    for number, controllers, path in entries:
        if number == "0" and not controllers:
            return CGROUP_ROOT / path.lstrip("/") / "memory.events"
    return None


def _read_oom_kills(counter: Path | None) -> int | None:
    try:
        text = counter.read_text() if counter is not None else ""
    except OSError:
        return None
    counts = dict(line.split(maxsplit=1) for line in text.splitlines() if " " in line)
    return int(counts["oom_kill"]) if "oom_kill" in counts else None


# -- monitors of an exec; these functions read /proc: call them in a thread -------------------------------


def end_exec_monitor(session_id: str) -> None:
    """End the sleep of the session's monitor, a child of the first one, so that it cleans up.

    The session must have ended. On a busy host that child may not exist yet, or get the signal before it sleeps: so
    this goes on until it has become the program that cleans up.
    """
    deadline = time.monotonic() + _MONITOR_SECONDS
    sleepers: list[int] = []
    while time.monotonic() < deadline and (monitors := list(_exec_monitors(session_id))):
        signalled, sleepers = sleepers, [pid for pid in monitors if _parent(pid) in monitors]
        if signalled and not sleepers:
            return
        for pid in sleepers:
            _signal(pid, signal.SIGTERM)
        time.sleep(_MONITOR_POLL_SECONDS)


def kill_exec_monitors(container_id: str) -> None:
    """Kill the monitors of all sessions in a container that is about to be removed."""
    for pid in list(_exec_monitors(container_id)):
        _signal(pid, signal.SIGKILL)


def is_conmon(pid: int) -> bool:
    try:
        return pid > 0 and Path(f"/proc/{pid}/comm").read_text().strip() == "conmon"
    except OSError:
        return False


def _exec_monitors(identifier: str) -> Iterator[int]:
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                arguments = (entry / "cmdline").read_bytes().decode(errors="replace").split("\0")
                if arguments[0].endswith("conmon") and "--exec-attach" in arguments and identifier in arguments:
                    yield int(entry.name)


def _parent(pid: int) -> int:
    try:
        return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
    except (OSError, IndexError):
        return 0


def _signal(pid: int, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)
