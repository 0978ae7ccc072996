"""Creates, fills and measures real thin volumes."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path

import trio

from orchestr8.api.storage.layout import BTRFS, VolumeLayout
from orchestr8.worker.agent.host.volumes.base import VolumeBounds
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes

MIB, GIB = 1 << 20, 1 << 30
LAYOUT = VolumeLayout(fs_type=BTRFS, size_bytes=256 * MIB)
FIXED = VolumeBounds(LAYOUT.reserved_bytes, LAYOUT.reserved_bytes)
GROWING = VolumeBounds(LAYOUT.reserved_bytes, 100 * GIB)
BLOCK = os.urandom(MIB)


async def create(volumes: LinuxVolumes, name: str = "pv") -> Path:
    return Path(await volumes.ensure_directory(name, make=True, layout=LAYOUT))


def disk_of(files: Path) -> VolumeDisk:
    return VolumeDisk(files.parents[2])


def allocated(files: Path) -> int:
    return disk_of(files).backing.path.stat().st_blocks * 512


def free(path: Path) -> int:
    status = os.statvfs(path)
    return status.f_bavail * status.f_frsize


async def until(holds: Callable[[], bool]) -> None:
    with trio.fail_after(60):
        while not holds():  # noqa: ASYNC110
            await trio.sleep(0.05)


async def write(path: Path, mib: int) -> int:
    """Append and sync, and return how many MiB fitted. Any error but a lack of space fails the test."""

    def append() -> int:
        with path.open("ab", buffering=0) as file:
            for count in range(mib):
                try:
                    file.write(BLOCK)
                except OSError as error:
                    assert error.errno == errno.ENOSPC
                    os.fsync(file.fileno())
                    return count
            os.fsync(file.fileno())
            return mib

    return await trio.to_thread.run_sync(append)


def take_all_but(path: Path, left_bytes: int) -> None:
    with path.open("ab") as file:
        os.posix_fallocate(file.fileno(), file.tell(), max(free(path.parent) - left_bytes, 1))
