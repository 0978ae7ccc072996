"""Kills a crun process that waits for one of its container's files during a start.

If Podman 4.3 finds no home directory for the user, crun reads /etc/passwd inside the container, where a volume or a
symlink can make it a FIFO or a terminal. Podman would wait four minutes with the container's lock held, which blocks
every listing. The process is recognized by where it sleeps, so a start that is only slow is never interrupted.
"""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import trio

from orchestr8.worker.runtime.base import RuntimeFailed
from orchestr8.worker.runtime.pod_cgroups import ALL_PODS

_SEARCH_SECONDS = 2
# The kernel functions in which a process waits to open a FIFO, to read it, and to read a terminal.
_FILE_WAITS = ("wait_for_partner", "fifo_open", "pipe_read", "anon_pipe_read", "wait_woken", "n_tty_read")


class BlockedStarts:
    """Searches for blocked starts in one task of ``nursery``, and only while a call is pending."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._pending: dict[object, float] = {}  # the start time of each call, oldest first
        self._killed: set[str] = set()
        self._is_searching = False

    @contextlib.contextmanager
    def watching(self, container_id: str = "") -> Iterator[None]:
        """Wrap the start of a container, or a listing, which may wait for a start by the previous worker."""
        call = object()
        self._pending[call] = trio.current_time()
        if not self._is_searching:
            self._is_searching = True
            self._nursery.start_soon(self._search)
        try:
            yield
        except RuntimeFailed as error:
            if container_id not in self._killed:
                raise
            raise RuntimeFailed(
                "cannot look up the container's user: reading /etc/passwd blocked, because it is not a regular file. "
                "Replace or remove the file."
            ) from error
        finally:
            del self._pending[call]

    async def _search(self) -> None:
        while self._pending:
            await trio.sleep(_SEARCH_SECONDS)
            if self._pending and trio.current_time() - next(iter(self._pending.values())) >= _SEARCH_SECONDS:
                for pid, container_id in await trio.to_thread.run_sync(_find_blocked, abandon_on_cancel=True):
                    with contextlib.suppress(OSError):
                        os.kill(pid, signal.SIGKILL)
                        self._killed.add(container_id)
        self._killed.clear()
        self._is_searching = False


def _find_blocked() -> list[tuple[int, str]]:
    """Return the PID and container ID of each blocked ``crun create`` that has entered one of our containers."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "wchan").read_text() in _FILE_WAITS and ALL_PODS in (
                group := (process / "cgroup").read_text(errors="replace")
            ):
                command = (process / "cmdline").read_text(errors="replace").rstrip("\0").split("\0")
                if command[0].endswith("crun") and "create" in command and f"libpod-{command[-1]}" in group:
                    found.append((int(process.name), command[-1]))
    return found
