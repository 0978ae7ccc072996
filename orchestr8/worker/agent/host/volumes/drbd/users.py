"""Finds the mounts of a device and the containers that have them, without asking Podman, which may hang. Blocking."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterator
from pathlib import Path

from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed

_PROC = Path("/proc")
_ROUNDS_MAX = 100


def signal_containers(device: str, number: signal.Signals) -> None:
    """Signal every container process that has the device mounted, including any that forks in the meantime."""
    signalled: set[int] = set()
    for _ in range(_ROUNDS_MAX):
        found = set(_container_processes(device)) - signalled
        for pid in found:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        if not found or number == signal.SIGCONT:
            return
        signalled |= found
    raise VolumeFailed(f"containers that use {device} keep starting new processes")


def unmount(device: str) -> None:
    """Remove all of the host's mounts of the device, such as subPaths. A process that uses one keeps it."""
    for target in reversed(kernel.mounts_of(device)):
        kernel.detach(target)


def _container_processes(device: str) -> Iterator[int]:
    """Host services with their own mount namespace also inherit the mount, so the cgroup has to be a container's."""
    has_device = {(_PROC / "self/ns/mnt").readlink(): False}  # by mount namespace
    for process in _PROC.iterdir():
        with contextlib.suppress(OSError):  # the process has exited
            if process.name.isdecimal() and b"libpod-" in (process / "cgroup").read_bytes():
                namespace = (process / "ns/mnt").readlink()
                if namespace not in has_device:
                    has_device[namespace] = bool(kernel.mounts_of(device, process.name))
                if has_device[namespace]:
                    yield int(process.name)
