"""Finds the thin volumes that a failed write has turned read-only, and mounts them again. Blocking.

btrfs stops at such an error, so the image still holds its last commit and the log of every fsync since. Only a new
mount replays that log, and the kernel reuses the old file system for as long as any container has it.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

from orchestr8.worker.agent.host.volumes import kernel, users
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.directories import VolumeDirectories
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk, is_disk
from orchestr8.worker.agent.host.volumes.pod_mounts import PodMounts


def find_read_only(directories: VolumeDirectories) -> frozenset[str]:
    names = set()
    for mount_point in map(Path, kernel.read_only_below(directories.root.resolve())):
        with contextlib.suppress(OSError, VolumeFailed):
            if _read_only_disk(directories, name := mount_point.parents[1].name) is not None:
                names.add(name)
    return frozenset(names)


def remount(directories: VolumeDirectories, mounts: PodMounts, name: str) -> None:
    """Raises OSError or VolumeFailed, and then leaves the volume unmounted. Repeat the call until it succeeds."""
    with directories.lock(name):
        if not directories.exists(name):
            return
        if (disk := _read_only_disk(directories, name)) is not None:
            device = kernel.device_at(disk.mount_point)
            users.kill_containers(device)  # first, because only the host's mount shows a restarted worker what to do
            points = kernel.mounts_of(device)
            users.unmount(device)
            mounts.remove_mount_points(points)
            users.kill_containers(device)  # those that were starting
        directories.files(name)


def _read_only_disk(directories: VolumeDirectories, name: str) -> VolumeDisk | None:
    if not is_disk(generation := directories.generation(name)):
        return None
    disk = VolumeDisk(generation)
    return disk if disk.is_thin and disk.is_mounted and not disk.is_writable else None
