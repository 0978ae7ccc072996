"""Measures the free space of a file system, including the writes that are still in the page cache. Blocking."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from orchestr8.worker.agent.host.volumes.base import FreeSpace
from orchestr8.worker.agent.host.volumes.disks import btrfs, thin
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk


def measure_volume(disk: VolumeDisk) -> FreeSpace:
    """Raises OSError, also if the volume is not mounted."""
    if not disk.is_thin:
        return measure_space(disk.files)
    with thin.capacity_lock(disk.generation):
        usage = thin.measure(disk)
    return FreeSpace(usage.capacity_bytes, usage.free_bytes, is_thin=True)


def measure_space(directory: Path) -> FreeSpace:
    """Raises OSError."""
    pending_bytes = 0
    with contextlib.suppress(OSError):  # other file systems reject the request, and count such writes themselves
        pending_bytes = btrfs.pending_bytes(directory)  # first, so that a concurrent writeback is not missed
    status = os.statvfs(directory)
    return FreeSpace(status.f_blocks * status.f_frsize, max(status.f_bavail * status.f_frsize - pending_bytes, 0))
