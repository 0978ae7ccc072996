"""The space under a volume's file system: an image file or an LVM logical volume. Blocking."""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterable, Iterator
from pathlib import Path

from orchestr8.api.storage.layout import BTRFS
from orchestr8.util.file_systems import RESERVING_TYPES, file_system_type
from orchestr8.util.trees import BLOCK_BYTES
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import btrfs, loop
from orchestr8.worker.agent.host.volumes.disks.programs import run_program


class ImageFile:
    """A sparse file, or after ``reserve`` one whose blocks are all allocated, so that a full disk cannot fail a write.

    On a host file system that cannot reserve space, which `orchestr8 doctor` reports, the file only has its length.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    def create(self, size_bytes: int) -> None:
        self.create_sparse(0)
        self.reserve(size_bytes)

    def create_sparse(self, size_bytes: int) -> None:
        self.path.touch(mode=0o600, exist_ok=False)
        if file_system_type(self.path) == BTRFS:  # otherwise only the first write of each block would have its space
            btrfs.set_nocow(self.path)
        self.set_length(size_bytes)

    def set_length(self, size_bytes: int) -> None:
        """The length is durable before a file system relies on it, which would not mount on a shorter device."""
        with self.path.open("r+b", buffering=0) as file:
            file.truncate(size_bytes)
            os.fsync(file.fileno())

    def allocate(self, start: int, end: int) -> None:
        """Allocate the holes in a range, if the host's file system can. Raises OSError."""
        if start < end and self._can_reserve():
            with self.path.open("r+b", buffering=0) as file:
                kernel.allocate(file.fileno(), start, end - start)

    def check_room(self, needed_bytes: int) -> None:
        """Raise VolumeFailed unless root can write this much into the holes."""
        status, host = self.path.stat(), os.statvfs(self.path)
        free_bytes = host.f_bfree * host.f_frsize
        if free_bytes < min(needed_bytes, status.st_size - status.st_blocks * BLOCK_BYTES):
            raise VolumeFailed(
                f"the node's disk has no space left: mounting a volume needs {needed_bytes >> 20} MiB free"
            )

    def punch_holes(self, ranges: Iterable[tuple[int, int]]) -> None:
        """Free the blocks from each start to each end. Raises OSError."""
        with self.path.open("r+b", buffering=0) as file:
            for start, end in ranges:
                kernel.punch_hole(file.fileno(), start, end - start)

    def reserve(self, size_bytes: int) -> None:
        """Grow to at least ``size_bytes``, and allocate any holes."""
        with self.path.open("r+b", buffering=0) as file:
            before, host = os.fstat(file.fileno()), os.fstatvfs(file.fileno())
            size_bytes = max(size_bytes, before.st_size)
            needed_bytes, free_bytes = size_bytes - self.size_bytes(), host.f_bavail * host.f_frsize
            try:
                if needed_bytes > free_bytes:  # a failed attempt would fill the host's disk for a moment
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
                if self._can_reserve():
                    os.posix_fallocate(file.fileno(), 0, size_bytes)
                else:  # the C library may imitate the call by writing zeros, which races with the volume's writes
                    file.truncate(size_bytes)
            except OSError as error:
                file.truncate(before.st_size)
                raise VolumeFailed(
                    f"cannot reserve {needed_bytes >> 20} MiB for the volume ({error.strerror}; the node has "
                    f"{free_bytes >> 20} MiB free): free some space, for example with `orchestr8 volume purge`"
                ) from error
            os.fsync(file.fileno())

    def size_bytes(self) -> int:
        """Return the reserved space, which does not include the holes that ``reserve`` can fill."""
        status = self.path.stat()
        allocated_bytes = status.st_blocks * BLOCK_BYTES
        return allocated_bytes if allocated_bytes < status.st_size and self._can_reserve() else status.st_size

    def is_copied_on_write(self) -> bool:
        """Return whether this is an image of an earlier release on a btrfs host, whose space is not reserved."""
        if file_system_type(self.path) != BTRFS:
            return False
        with btrfs.opened(self.path) as image:
            return not btrfs.is_nocow(image)

    def device(self) -> contextlib.AbstractContextManager[str]:
        return loop.attached(self.path)

    def remove(self) -> None:
        self.path.unlink(missing_ok=True)

    def _can_reserve(self) -> bool:
        return file_system_type(self.path) in RESERVING_TYPES


class LogicalVolume:
    def __init__(self, group: str, name: str) -> None:
        self.path = Path("/dev", group, name)
        self._group = group
        self._name = name

    def create(self, size_bytes: int) -> None:
        _run_lvm("lvcreate", "--yes", f"--size={size_bytes}b", f"--name={self._name}", "--", self._group)

    def reserve(self, size_bytes: int) -> None:
        """Grow to at least ``size_bytes``."""
        if self.size_bytes() < size_bytes:
            _run_lvm("lvextend", f"--size={size_bytes}b", "--", f"{self._group}/{self._name}")

    def size_bytes(self) -> int:
        with self.device() as path, Path(path).open("rb", buffering=0) as device:
            return device.seek(0, os.SEEK_END)

    @contextlib.contextmanager
    def device(self) -> Iterator[str]:
        if not self.path.exists():
            _run_lvm("lvchange", "--activate=y", "--", f"{self._group}/{self._name}")
        yield str(self.path)

    def remove(self) -> None:
        """Remove the logical volume. Unlike a path, a selection also succeeds if it is already gone."""
        _run_lvm("lvremove", "--yes", f"--select=lv_name={self._name}", "--", self._group)


def _run_lvm(*arguments: str) -> None:
    """Run LVM, in a unit of its own under systemd, because the worker's unit may not open the host's disks."""
    if Path("/run/systemd/system").is_dir():
        run_program("systemd-run", "--quiet", "--wait", "--pipe", "--collect", "--", "lvm", *arguments)
    else:
        run_program("lvm", *arguments)
