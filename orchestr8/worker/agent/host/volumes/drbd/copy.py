"""A generation of a ``disk`` volume that is a copy of a replicated volume. Blocking.

    GENERATION/replica            the node's record (record_file.py); the generation is a copy exactly while it exists
    GENERATION/ID-metadata.img    DRBD's metadata, or a logical volume of that name

The metadata is kept apart from the data, so a volume becomes a copy, and a plain volume again, without being rewritten.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from pathlib import Path

from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.util.atomic_files import sync_directory
from orchestr8.worker.agent.host.volumes import users
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import snapshots
from orchestr8.worker.agent.host.volumes.disks.disk import REPLICA_RECORD, VolumeDisk, is_replica
from orchestr8.worker.agent.host.volumes.disks.programs import run_program
from orchestr8.worker.agent.host.volumes.drbd import record_file
from orchestr8.worker.agent.host.volumes.drbd.device import DrbdDevice, metadata_bytes
from orchestr8.worker.agent.host.volumes.replicas import LocalCopy

_RELEASE_SECONDS, _RELEASE_POLL_SECONDS = 10.0, 0.2  # killed processes take a moment to release their mounts
_NO_SIGNATURE = 2  # blkid's exit code
_locks: dict[int, threading.Lock] = {}  # by inode; a file lock could outlive a killed worker (see pid_files.py)


def locked(generation: Path) -> threading.Lock:
    """Serialize changes to a copy. This is not the volume's lock, whose holder may be waiting for a frozen device."""
    return _locks.setdefault(generation.stat().st_ino, threading.Lock())


def retire(generation: Path) -> None:
    """Turn a generation into a plain one, if it is a copy."""
    if is_replica(generation):
        with locked(generation):
            if is_replica(generation):
                DiskCopy(generation).retire()


class DiskCopy:
    def __init__(self, generation: Path) -> None:
        self.disk = VolumeDisk(generation)
        self._record_path = generation / REPLICA_RECORD
        self.state = record_file.read(self._record_path)
        self.device = DrbdDevice(self.state.slot)

    @staticmethod
    def create(disk: VolumeDisk, state: LocalCopy, *, has_data: bool) -> None:
        """Give an unmounted generation new metadata, and make it a copy."""
        disk.metadata.remove()
        disk.metadata.create(metadata_bytes(max(disk.backing.size_bytes(), state.record.size_bytes)))
        with disk.metadata.device() as metadata:
            DrbdDevice(state.slot).create_metadata(metadata, has_data=has_data)
        record_file.create(disk.generation / REPLICA_RECORD, state)

    def is_incomplete(self) -> bool:
        with self.disk.metadata.device() as metadata:
            return self.device.is_inconsistent(metadata)

    def save(self, state: LocalCopy) -> None:
        record_file.update(self._record_path, state)

    def reserve(self, size_bytes: int) -> None:
        for space, needed_bytes in ((self.disk.metadata, metadata_bytes(size_bytes)), (self.disk.backing, size_bytes)):
            space.reserve(needed_bytes)
            with space.device():  # updates a loop device's size
                pass

    def attach(self, *, forget_generation: bool = False) -> None:
        if self.device.status() is not None:
            self.device.down()  # left by an attempt that was interrupted
        snapshots.forget_markers(self.disk)  # left if the host crashed as the primary
        try:
            with self.disk.backing.device() as backing, self.disk.metadata.device() as metadata:
                self.device.attach(backing, metadata, forget_generation=forget_generation)
        except VolumeFailed:
            with contextlib.suppress(VolumeFailed):
                self.device.down()
            raise

    def mount(self, *, may_format: bool) -> None:
        disk, path = self.disk, self.device.path
        if may_format and not run_program("blkid", "--probe", path, also_ok=_NO_SIGNATURE):
            disk.format(path)
        disk.mount_device(path)
        if may_format:
            try:
                disk.create_files()
                snapshots.share_markers(disk)
            except (OSError, VolumeFailed):
                users.unmount(path)
                raise
        snapshots.load_shared_markers(disk)
        with contextlib.suppress(VolumeFailed):  # leftovers only waste space
            snapshots.remove_leftovers(disk)

    def grow(self, layout: VolumeLayout) -> None:
        """Grow the mounted file system, once both nodes have reserved the space."""
        self.reserve(layout.reserved_bytes)
        self.device.resize()
        with Path(self.device.path).open("rb", buffering=0) as device:
            if device.seek(0, os.SEEK_END) < layout.reserved_bytes:
                raise VolumeFailed("the second copy has not grown yet: both copies must be connected")
        self.disk.fill_device(self.device.path)

    def demote(self) -> None:
        users.unmount(self.device.path)
        try:
            self.device.demote()
        except VolumeFailed:
            # The volume's pods are gone, but a container with a hostPath keeps the mounts that it started with.
            users.kill_containers(self.device.path)
            raise
        snapshots.forget_markers(self.disk)

    def take_down(self) -> None:
        """Remove the device without acknowledging another write.

        Resuming reports a frozen write as successful if it has reached the local disk. Its process is therefore killed
        first, and the disk is detached so that no later write can succeed.
        """
        status = self.device.status()
        if status is None:
            return
        users.kill_containers(self.device.path, even_if_unsure=status.is_primary)
        self.device.disconnect()
        if status.is_primary:
            if status.disk != "Diskless":
                self.device.detach()
            self.device.resume()
        self._release()
        with contextlib.suppress(OSError):
            snapshots.forget_markers(self.disk)

    def retire(self) -> None:
        """Flush the file system to this disk alone, remove the device, and delete the metadata."""
        with contextlib.suppress(OSError, VolumeFailed):  # a copy on a broken disk must still be retired
            if self.is_incomplete():
                self.disk.mark_incomplete()
        status = self.device.status()
        if status is not None and status.is_primary and status.disk != "Diskless":
            users.kill_containers(self.device.path)
            self.device.disable_fencing()  # otherwise the unmount could freeze, and nothing would resume it
            self.device.disconnect()
            self.device.resume()
            self._release()
        else:
            self.take_down()
        self._record_path.unlink()
        sync_directory(self.disk.generation)
        self.disk.metadata.remove()

    def _release(self) -> None:
        deadline = time.monotonic() + _RELEASE_SECONDS
        while True:
            users.unmount(self.device.path)
            try:
                return self.device.down()
            except VolumeFailed:
                if time.monotonic() >= deadline:
                    raise
            time.sleep(_RELEASE_POLL_SECONDS)
