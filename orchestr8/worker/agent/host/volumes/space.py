"""Measures the free space of a file system, including the writes that are still in the page cache. Blocking."""

from __future__ import annotations

import contextlib
import fcntl
import os
import uuid
from pathlib import Path

from orchestr8.worker.agent.host.volumes.base import FreeSpace

_BTRFS_IOC_FS_INFO, _FS_INFO_BYTES = 0x8400941F, 1024
_FSID = slice(16, 32)


def measure_space(directory: Path) -> FreeSpace:
    """Raises OSError."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        unwritten_bytes = _unwritten_bytes(descriptor)  # first, so that a concurrent writeback is not missed
        status = os.fstatvfs(descriptor)
    finally:
        os.close(descriptor)
    return FreeSpace(status.f_blocks * status.f_frsize, max(status.f_bavail * status.f_frsize - unwritten_bytes, 0))


def _unwritten_bytes(descriptor: int) -> int:
    """Return the space that btrfs has promised to buffered writes. Its ``statfs`` omits them for up to 30 seconds."""
    with contextlib.suppress(OSError):  # other file systems reject the request, and count such writes themselves
        info = fcntl.ioctl(descriptor, _BTRFS_IOC_FS_INFO, bytes(_FS_INFO_BYTES))
        counters = Path("/sys/fs/btrfs", str(uuid.UUID(bytes=info[_FSID])), "allocation/data")
        return sum(int((counters / name).read_text()) for name in ("bytes_may_use", "bytes_reserved"))
    return 0
