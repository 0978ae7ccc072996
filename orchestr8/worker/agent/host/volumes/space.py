"""Measures the free space of a file system, including the writes that are still in the page cache. Blocking."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from orchestr8.worker.agent.host.volumes.base import FreeSpace
from orchestr8.worker.agent.host.volumes.disks import btrfs


def measure_space(directory: Path) -> FreeSpace:
    """Raises OSError."""
    pending_bytes = 0
    with contextlib.suppress(OSError):  # other file systems reject the request, and count such writes themselves
        pending_bytes = btrfs.pending_bytes(directory)  # first, so that a concurrent writeback is not missed
    status = os.statvfs(directory)
    return FreeSpace(status.f_blocks * status.f_frsize, max(status.f_bavail * status.f_frsize - pending_bytes, 0))
