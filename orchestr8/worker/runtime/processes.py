"""Detects container exits immediately, and cleans up the exec monitors (conmon) that Podman leaves behind.

Podman's events arrive at 250 ms intervals, and a container whose monitor was killed stays ``running`` forever. A pidfd
becomes readable at the moment of exit, so one is opened for each container and each monitor. PIDs are reused, so a
process counts as ours only if its cgroup path contains the container ID. The cgroup's OOM kill count is read at the
moment of exit, before Podman removes the cgroup.

After an exec through the API, its monitor sleeps for 300 s before cleaning up the session. An exec probe that runs
every few seconds would accumulate hundreds of monitors, and removing the container would wait three seconds for them.
SIGTERM interrupts the sleep, and conmon cleans up immediately.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import trio

from orchestr8.error_boundary import ErrorBoundary
from orchestr8.util.retries import poll_pause
from orchestr8.worker.cgroups import kernel_text
from orchestr8.worker.runtime.exit_command import cancel_cleanup, has_own_pid_namespace
from orchestr8.worker.runtime.oom_group import V1_COUNTER, read_oom_kills, wait_for_oom_kill

_MONITOR_SECONDS, _MONITOR_POLL_SECONDS = 20.0, 0.5
_NEW_PROCESS_SECONDS = 60.0
CGROUP_ROOT = Path("/sys/fs/cgroup")


class ProcessWatcher:
    """Runs one task per watched process in ``nursery``. All calls must come from the trio thread.

    ``to_be_removed`` holds the IDs of the containers that will be removed once they have exited.
    """

    def __init__(self, nursery: trio.Nursery, on_end: Callable[[str, str], None]) -> None:
        """Call ``on_end(container_id, what)`` on an exit, where ``what`` is ``"exited"`` or ``"monitor-lost"``."""
        self.to_be_removed: set[str] = set()
        self._nursery = nursery
        self._on_end = on_end
        self._processes: dict[str, trio.CancelScope] = {}
        self._descriptors: dict[str, int] = {}  # the pidfd of each watched process
        self._monitors: dict[str, trio.CancelScope] = {}
        self._oom_watches: dict[str, trio.CancelScope] = {}
        self._ended: dict[str, trio.Event] = {}
        self._oom_kills: dict[str, int | None] = {}

    def add(self, container_id: str, pid: int, monitor_pid: int) -> bool:
        """Start watching the process unless it is already watched, and return whether it is alive."""
        if container_id in self._processes:
            return True
        if not is_in_container(pid, container_id) or (descriptor := _open_pidfd(pid)) is None:
            return False
        counter = _oom_counter(pid)
        self._ended[container_id] = trio.Event()
        scope = self._processes[container_id] = trio.CancelScope()
        self._descriptors[container_id] = descriptor
        cleanup_parent = monitor_pid if has_own_pid_namespace(pid) else 0
        self._nursery.start_soon(self._wait_process, container_id, scope, descriptor, counter, cleanup_parent)
        if counter is not None and counter.name == V1_COUNTER:
            # A container that has survived a kill while no worker ran is left alone.
            known_kills = read_oom_kills(counter) if process_age_seconds(pid) > _NEW_PROCESS_SECONDS else 0
            scope = self._oom_watches[container_id] = trio.CancelScope()
            self._nursery.start_soon(self._kill_after_oom, container_id, scope, counter, known_kills or 0)
        if monitor_pid and (monitor := _open_pidfd(monitor_pid)) is not None:
            scope = self._monitors[container_id] = trio.CancelScope()
            self._nursery.start_soon(self._wait_monitor, container_id, scope, monitor)
        return True

    def send_signal(self, container_id: str, number: int) -> bool:
        """Signal the container's process unless it has exited. Return False if a security policy forbids that."""
        try:
            if container_id in self._descriptors:
                signal.pidfd_send_signal(self._descriptors[container_id], number)
        except OSError as error:
            return isinstance(error, ProcessLookupError)
        return True

    def process_alive(self, container_id: str) -> bool:
        return container_id in self._processes

    def monitor_alive(self, container_id: str) -> bool:
        return container_id in self._monitors

    def oom_kills(self, container_id: str) -> int | None:
        """Return the number of OOM kills, or None if it is unknown.

        It is unknown if the process exited before it was watched, or if its cgroup was removed before it could be read.
        """
        return self._oom_kills.get(container_id)

    async def wait_for_exit(self, container_id: str) -> None:
        """Wait until the container has exited. Returns immediately if it is not watched."""
        if container_id in self._ended:
            await self._ended[container_id].wait()

    def forget(self, container_id: str) -> None:
        for scopes in (self._processes, self._monitors, self._oom_watches):
            if (scope := scopes.pop(container_id, None)) is not None:
                scope.cancel()
        self.to_be_removed.discard(container_id)
        self._descriptors.pop(container_id, None)
        self._oom_kills.pop(container_id, None)
        if (ended := self._ended.pop(container_id, None)) is not None:
            ended.set()

    async def _wait_process(
        self, container_id: str, scope: trio.CancelScope, descriptor: int, counter: Path | None, cleanup_parent: int
    ) -> None:
        """Wait for the exit. ``cleanup_parent`` is the monitor's PID, or 0 if its cleanup process must always run."""
        with _closing(descriptor), scope:
            try:
                await trio.lowlevel.wait_readable(descriptor)
            finally:
                if self._descriptors.get(container_id) == descriptor:
                    del self._descriptors[container_id]
            with ErrorBoundary("a container's exit", container=container_id):
                if not scope.cancel_called:
                    self._oom_kills[container_id] = read_oom_kills(counter)
                if cleanup_parent and container_id in self.to_be_removed:
                    await cancel_cleanup(container_id, cleanup_parent)
        if scope.cancel_called:  # ``forget`` was called, possibly just as the process exited
            return
        self._processes.pop(container_id, None)
        if (oom_watch := self._oom_watches.pop(container_id, None)) is not None:
            oom_watch.cancel()
        self._ended[container_id].set()
        self._on_end(container_id, "exited")

    async def _kill_after_oom(self, container_id: str, scope: trio.CancelScope, counter: Path, known: int) -> None:
        """End the whole container as cgroup v2 does, or a server that replaces its workers would hang unnoticed."""
        with scope, ErrorBoundary("a container's OOM kills", container=container_id):
            if await wait_for_oom_kill(counter, known):
                self.send_signal(container_id, signal.SIGKILL)

    async def _wait_monitor(self, container_id: str, scope: trio.CancelScope, descriptor: int) -> None:
        with _closing(descriptor), scope:
            await trio.lowlevel.wait_readable(descriptor)
        if scope.cancel_called:
            return
        self._monitors.pop(container_id, None)
        if container_id in self._descriptors:
            self._on_end(container_id, "monitor-lost")


def is_in_container(pid: int, container_id: str) -> bool:
    """Return whether the process is in the container's cgroup."""
    try:
        return pid > 0 and container_id in Path(f"/proc/{pid}/cgroup").read_text()
    except OSError:
        return False


def process_age_seconds(pid: int) -> float:
    """Return the age of a process, or 0 if it has exited."""
    try:
        state, *fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return 0.0
    started_at = int(fields[18]) / os.sysconf("SC_CLK_TCK")  # proc_pid_stat(5): starttime
    return 0.0 if state == "Z" else time.clock_gettime(time.CLOCK_BOOTTIME) - started_at


@contextlib.contextmanager
def _closing(descriptor: int) -> Iterator[None]:
    """Close the descriptor at the end of the block, first notifying trio, which may still be watching it."""
    try:
        yield
    finally:
        trio.lowlevel.notify_closing(descriptor)
        os.close(descriptor)


def _open_pidfd(pid: int) -> int | None:
    try:
        return os.pidfd_open(pid)
    except OSError:
        return None


def _oom_counter(pid: int) -> Path | None:
    """Return the file with the OOM kill count of the process's memory cgroup, v1 or v2."""
    try:
        lines = Path(f"/proc/{pid}/cgroup").read_text().splitlines()
    except OSError:
        return None
    entries = [line.split(":", 2) for line in lines]
    for _, controllers, path in entries:
        if "memory" in controllers.split(","):
            return CGROUP_ROOT / "memory" / path.lstrip("/") / V1_COUNTER
    for number, controllers, path in entries:
        if number == "0" and not controllers:
            return CGROUP_ROOT / path.lstrip("/") / "memory.events"
    return None


# -- exec monitors; these functions read /proc, so call them in a thread ----------------------------------


def read_last_pid() -> int:
    """Return the PID that the kernel has assigned last. This does not block."""
    return int(kernel_text("/proc/loadavg").split()[-1])


def end_exec_monitor(session_id: str, after_pid: int) -> None:
    """Wake the sleeping child of a finished session's monitor, so that it cleans up.

    On a busy host the child may not exist yet, or may get the signal before it sleeps. The signal is therefore repeated
    until the child has executed the cleanup program. ``after_pid`` is the last PID from before the session started.
    """
    started = time.monotonic()
    sleepers: list[int] = []
    after_pid = after_pid if _find_monitors(session_id, after_pid) else 0  # a long session outlasts all PIDs
    while time.monotonic() < started + _MONITOR_SECONDS and (monitors := _find_monitors(session_id, after_pid)):
        signalled, sleepers = sleepers, [pid for pid in monitors if _parent(pid) in monitors]
        if signalled and not sleepers:
            return
        for pid in sleepers:
            _signal(pid, signal.SIGTERM)
        time.sleep(poll_pause(time.monotonic() - started, _MONITOR_POLL_SECONDS))


def kill_exec_monitors(container_id: str) -> None:
    """Kill the monitors of all sessions in a container that is about to be removed."""
    for pid in _find_monitors(container_id):
        _signal(pid, signal.SIGKILL)


def is_conmon(pid: int) -> bool:
    try:
        return pid > 0 and Path(f"/proc/{pid}/comm").read_text().strip() == "conmon"
    except OSError:
        return False


def _find_monitors(identifier: str, after_pid: int = 0) -> list[int]:
    """Skip the older processes, of which each mounted volume adds a dozen, unless PIDs have wrapped around."""
    found, after_pid = [], after_pid if after_pid <= read_last_pid() else 0
    for name in os.listdir("/proc"):  # noqa: PTH208 - a Path for each process would cost more than the search
        if name.isdecimal() and int(name) > after_pid:
            with contextlib.suppress(OSError):
                arguments = kernel_text(f"/proc/{name}/cmdline").split("\0")
                if arguments[0].endswith("conmon") and "--exec-attach" in arguments and identifier in arguments:
                    found.append(int(name))
    return found


def _parent(pid: int) -> int:
    try:
        return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
    except (OSError, IndexError):
        return 0


def _signal(pid: int, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)
