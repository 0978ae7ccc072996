"""Finds the mounts of a device and the processes that use them, without asking Podman, which may hang. Blocking."""

from __future__ import annotations

import contextlib
import os
import signal
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from orchestr8.util.confinement import viewed_directory
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed

_PROC = Path("/proc")
_ROUNDS_MAX = 100
PODS_ROOT = "/data/files"  # within the file system; a container that sees it through a hostPath has its top instead


def kill_containers(device: str, *, even_if_unsure: bool = False) -> None:
    """Kill every container that has the device mounted, whether through a claim or a hostPath.

    A process in a chroot does not show all of its mounts. ``even_if_unsure`` also kills a container that has only such
    processes.
    """

    def is_user(processes: Sequence[Path]) -> bool:
        return _has_mount(processes, device, "/") or (even_if_unsure and _is_hidden(processes))

    _signal_containers(is_user, signal.SIGKILL)


def pause_containers(device: str, *, paused: bool) -> None:
    """Stop or continue the containers that use the device through a claim."""
    number = signal.SIGSTOP if paused else signal.SIGCONT
    _signal_containers(lambda processes: _has_mount(processes, device, PODS_ROOT), number)


def unmount(device: str) -> None:
    """Remove all of the host's mounts of the device, such as subPaths. A process that uses one keeps it.

    The worker's own child processes are therefore interrupted: a backup could otherwise hold the device for hours.
    """
    targets = kernel.mounts_of(device)
    for process in _processes() if targets else ():
        with contextlib.suppress(OSError):  # the process has exited
            is_child = int((process / "stat").read_bytes().rpartition(b")")[2].split()[1]) == os.getpid()
            directory = viewed_directory(process) if is_child else None
            if directory is not None and any(directory.is_relative_to(target) for target in targets):
                os.kill(int(process.name), signal.SIGINT)
    for target in reversed(targets):
        kernel.detach(target)


def _signal_containers(is_user: Callable[[Sequence[Path]], bool], number: signal.Signals) -> None:
    """Signal all processes of the matching containers, including any that is forked in the meantime."""
    signalled: set[Path] = set()
    for _ in range(_ROUNDS_MAX):
        found = {process for processes in _containers() if is_user(processes) for process in processes} - signalled
        for process in found:
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(process.name), number)
        if not found or number == signal.SIGCONT:
            return
        signalled |= found
    raise VolumeFailed("a container that uses the volume keeps starting new processes")


def _containers() -> list[list[Path]]:
    """Group processes by mount namespace. The cgroup identifies host services that have their own namespace."""
    by_namespace: dict[Path, list[Path]] = defaultdict(list)
    for process in _processes():
        with contextlib.suppress(OSError):
            if b"libpod-" in (process / "cgroup").read_bytes():
                namespace = (process / "ns/mnt").readlink()
                by_namespace[namespace].append(process)
    by_namespace.pop((_PROC / "self/ns/mnt").readlink(), None)  # conmon
    return list(by_namespace.values())


def _processes() -> Iterator[Path]:
    return (entry for entry in _PROC.iterdir() if entry.name.isdecimal())


def _has_mount(processes: Sequence[Path], device: str, root: str) -> bool:
    for process in processes:
        with contextlib.suppress(OSError):
            if kernel.mounts_of(device, process.name, root):
                return True
            if (process / "root").readlink() == Path("/"):
                return False
    return False


def _is_hidden(processes: Sequence[Path]) -> bool:
    """Return whether all of the processes that are still running are in a chroot."""
    roots = set()
    for process in processes:
        with contextlib.suppress(OSError):
            roots.add((process / "root").readlink())
    return bool(roots) and Path("/") not in roots
