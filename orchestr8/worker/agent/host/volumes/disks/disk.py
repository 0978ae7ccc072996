"""The file system of one generation of a ``disk`` volume. Blocking.

    GENERATION/disk.json        the file system's type and ID, and its volume group if it is on a logical volume
    GENERATION/ID.img           otherwise the image: sparse if the volume is thin (thin.py), or else fully allocated
    GENERATION/seeds            the images that a copy shares with other copies of its source (seeds.py)
    GENERATION/kept-seeds       the images that the next copy of this volume will share (kept_seeds.py)
    GENERATION/incomplete       marks a former copy of a replicated volume whose rebuild did not finish
    GENERATION/mnt              the mount point
    GENERATION/mnt/data         a NOCOW subvolume on btrfs, and a directory on ext4
    GENERATION/mnt/data/files   the directory that pods see

Pods get a directory inside the subvolume, so that files can be prepared next to it and then renamed into it. That
directory does not exist while the file system is unmounted, so no pod can write to the bare mount point. A generation
may be renamed while it is mounted. Only new space is ever formatted. A generation that is a copy of a replicated volume
(drbd/copy.py) is mounted only through its DRBD device.
"""

from __future__ import annotations

import contextlib
import os
import threading
import uuid
from collections.abc import Iterator
from pathlib import Path

import msgspec

from orchestr8.api.storage.layout import BTRFS, BTRFS_FEATURE, DISK_FEATURE, EXT4, NOCOW_FEATURE, VolumeLayout
from orchestr8.util.atomic_files import replace_file, sync_directory, sync_file_system
from orchestr8.util.trees import remove_tree
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import btrfs, loop
from orchestr8.worker.agent.host.volumes.disks.backing import ImageFile, LogicalVolume
from orchestr8.worker.agent.host.volumes.disks.programs import find_program, run_program

DISK_PREFIX = "disk-"
FILES = "mnt/data/files"
REPLICA_RECORD = "replica"
_MOUNT_BYTES = 64 << 20  # to replay the log of a thin volume, and to allocate its smallest runway
SEEDS, KEPT_SEEDS = "seeds", "kept-seeds"
_RECORD, _INCOMPLETE = "disk.json", "incomplete"
# Neither mkfs nor the mounted file system may discard blocks, because that frees space that may have been reserved.
# Mixed block groups keep one copy of the metadata, in small nodes, and never run out of space for it before the data.
_FORMAT = {
    BTRFS: ("mkfs.btrfs", "--quiet", "--nodiscard", "--mixed", "--sectorsize", "4096", "--nodesize", "4096"),
    EXT4: ("mkfs.ext4", "-q", "-b", "4096", "-m", "0", "-T", "default", "-E", "nodiscard,lazy_itable_init=0"),
}
_MOUNT_OPTIONS = {BTRFS: "noatime,nodiscard", EXT4: "noatime,nodiscard,noinit_itable"}
# The kernel remembers one device for each seed, the last that we or udev have named, and each copy has its own.
_seed_mounts = threading.RLock()
_SEED_MOUNT_TRIES = 4


class _Record(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    fs_type: str
    id: str
    volume_group: str = ""


def disk_features() -> frozenset[str]:
    """Return the features that this host has the devices and programs for."""
    if not os.access(loop.CONTROL, os.R_OK | os.W_OK) or not all(map(find_program, ("mkfs.ext4", "resize2fs"))):
        return frozenset()
    has_btrfs = all(map(find_program, ("mkfs.btrfs", "btrfs"))) and "\tbtrfs\n" in Path("/proc/filesystems").read_text()
    return frozenset({DISK_FEATURE, NOCOW_FEATURE, *([BTRFS_FEATURE] if has_btrfs else [])})


def is_disk(generation: Path) -> bool:
    """Return whether a generation is a file system, by its name, because pods control the files in a directory."""
    return DISK_PREFIX in generation.name


def is_replica(generation: Path) -> bool:
    return is_disk(generation) and (generation / REPLICA_RECORD).exists()


def check_is_complete(generation: Path) -> None:
    """Raise VolumeFailed if the generation holds a mix of old and new blocks, which may even mount."""
    if is_disk(generation) and (generation / _INCOMPLETE).exists():
        raise VolumeFailed("the data is a copy whose rebuild did not finish, so it is unusable: restore a backup")


def unmount_below(directory: Path) -> None:
    """Unmount every file system under a directory. Containers that still use one keep it until they exit."""
    for target in reversed(kernel.mounted_below(directory.resolve())):
        kernel.detach(target)


def files_in(generation: Path) -> Path:
    """Return the directory that pods see of a generation of either class."""
    return generation / FILES if is_disk(generation) else generation


def remove_generation(generation: Path) -> None:
    """Permanently delete a generation of either class, if it exists."""
    if is_disk(generation) and (generation / _RECORD).exists():
        VolumeDisk(generation).destroy()
    remove_tree(generation)


class VolumeDisk:
    """An existing file system. Callers must not change one generation from two threads at once."""

    def __init__(self, generation: Path) -> None:
        try:
            record = msgspec.json.decode((generation / _RECORD).read_bytes(), type=_Record)
        except msgspec.DecodeError as error:
            raise VolumeFailed(f"{generation / _RECORD} is corrupt: {error}") from error
        self.generation = generation
        self.fs_type = record.fs_type
        self.mount_point = generation / "mnt"
        self.files = generation / FILES
        self.backing, self.metadata = (
            LogicalVolume(record.volume_group, f"orchestr8-{name}")
            if record.volume_group
            else ImageFile(generation / f"{name}.img")
            for name in (record.id, f"{record.id}-metadata")
        )

    @classmethod
    def allocate(cls, generation: Path, layout: VolumeLayout, volume_group: str = "") -> VolumeDisk:
        """Reserve the space for a file system in the empty directory ``generation``."""
        disk = cls.describe(generation, layout, volume_group)
        disk.backing.create(layout.reserved_bytes)
        return disk

    @classmethod
    def describe(cls, generation: Path, layout: VolumeLayout, volume_group: str = "") -> VolumeDisk:
        """Write the record, which comes first so that the cleanup after a crash finds the logical volume."""
        if layout.fs_type not in _FORMAT:
            raise VolumeFailed(f"fsType {layout.fs_type!r} is not supported: use {BTRFS} or {EXT4}")
        (generation / "mnt").mkdir()
        record = _Record(fs_type=layout.fs_type, id=uuid.uuid4().hex, volume_group=volume_group)
        replace_file(generation / _RECORD, msgspec.json.encode(record))
        return cls(generation)

    @classmethod
    def create(cls, generation: Path, layout: VolumeLayout, volume_group: str = "") -> VolumeDisk:
        """Create and mount a file system in the empty directory ``generation``."""
        disk = cls.describe(generation, layout, volume_group)
        (disk.image.create_sparse if disk.is_thin else disk.backing.create)(layout.reserved_bytes)
        disk.format(str(disk.backing.path))
        if not disk.is_thin:
            disk.backing.reserve(layout.reserved_bytes)  # mkfs zeroes blocks by punching holes
        disk.mount()
        disk.create_files()
        return disk

    def format(self, device: str) -> None:
        run_program(*_FORMAT[self.fs_type], device)

    def create_files(self) -> None:
        """Create the directory that pods see in a new, mounted file system, unless it exists."""
        if self.fs_type == BTRFS and not self.files.parent.exists():
            run_program("btrfs", "subvolume", "create", self.files.parent)
        if self.fs_type == BTRFS and not self.files.exists():
            # New files inherit the attribute.
            btrfs.set_nocow(self.files.parent)
        self.files.mkdir(parents=True, exist_ok=True)
        self.files.chmod(0o777)

    @property
    def is_thin(self) -> bool:
        """Return whether the volume takes the node's space only as it is written. DRBD needs all of its space."""
        return self.fs_type == BTRFS and isinstance(self.backing, ImageFile) and not is_replica(self.generation)

    @property
    def image(self) -> ImageFile:
        """Return the backing of a thin volume."""
        return ImageFile(self.backing.path)

    @property
    def seeds(self) -> dict[int, Path]:
        """Return the images that the volume only reads, by device ID and oldest first. Each is a hard link."""
        return dict(sorted((int(each.stem), each) for each in self.generation.glob(f"{SEEDS}/*.img")))

    def absorb_seed(self, device: int) -> None:
        """Move the data that the mounted volume uses from a seed into its own image. Raises OSError."""
        btrfs.remove_device(self.mount_point, device)
        sync_file_system(self.mount_point)
        self.seeds[device].unlink()
        sync_directory(self.generation / SEEDS)

    def device(self) -> contextlib.AbstractContextManager[str]:
        return loop.attached(self.backing.path, may_discard=True) if self.is_thin else self.backing.device()

    @property
    def is_mounted(self) -> bool:
        return self.mount_point.is_mount()

    @property
    def is_writable(self) -> bool:
        """btrfs turns read-only when a write to its device fails. Raises OSError."""
        return not os.statvfs(self.mount_point).f_flag & os.ST_RDONLY

    def has_outdated_layout(self) -> bool | None:
        """Return whether an earlier release created this copy, which may not hold its size, or None if unknown."""
        if isinstance(self.backing, ImageFile) and self.backing.is_copied_on_write():
            return True
        if self.fs_type != BTRFS:
            return False
        if not self.is_mounted:  # the primary speaks for the file system of a replicated volume
            return False if is_replica(self.generation) else None
        with btrfs.opened(self.files.parent) as subvolume:
            return not btrfs.is_nocow(subvolume)

    def mount(self) -> None:
        """Mount the file system unless it is mounted."""
        if self.is_mounted:
            return
        if is_replica(self.generation):
            raise VolumeFailed(
                "this node's copy of the replicated volume is not the primary: see `orchestr8 volume list`"
            )
        check_is_complete(self.generation)
        if self.is_thin:
            self.image.check_room(_MOUNT_BYTES)
        with self.device() as device:
            if self.seeds:
                self._mount_seeds(device)
            else:
                self.mount_device(device)
        if self.is_thin and not self.is_writable:
            unmount_below(self.mount_point)
            raise VolumeFailed(f"the file system on {device} is read-only until the last process has stopped using it")

    def add_to_seeds(self, device: str) -> None:
        """Make an empty device the sprout of the seeds. The caller must unmount it before any use. Raises OSError."""
        with _seed_mounts:
            self._mount_seeds()
            btrfs.add_device(self.mount_point, device)

    def _mount_seeds(self, sprout: str = "") -> None:
        """Mount a device on top of the seeds, or else the newest seed, which is read-only."""
        with _seed_mounts, contextlib.ExitStack() as stack:
            devices = [stack.enter_context(loop.attached_read_only(each)) for each in self.seeds.values()]
            if not devices:
                raise VolumeFailed("the volume's seeds are gone")
            for tries_left in reversed(range(_SEED_MOUNT_TRIES)):
                try:
                    for each in devices:
                        btrfs.register_device(each)
                    self.mount_device(sprout or devices[-1], *([] if sprout else ["ro"]))
                    return
                except (OSError, VolumeFailed):
                    if not tries_left:
                        raise

    def mark_incomplete(self) -> None:
        replace_file(self.generation / _INCOMPLETE, b"")

    def mount_device(self, device: str, *extra_options: str) -> None:
        options = ",".join((_MOUNT_OPTIONS[self.fs_type], *extra_options))
        run_program("mount", "-t", self.fs_type, "-o", options, "--", device, self.mount_point)

    @contextlib.contextmanager
    def mounted(self) -> Iterator[None]:
        """Mount the file system for the duration of the block, unless it is mounted already."""
        was_mounted = self.is_mounted
        self.mount()
        try:
            yield
        finally:
            if not was_mounted:
                unmount_below(self.mount_point)

    def grow(self, layout: VolumeLayout) -> None:
        """Grow a mounted file system that is not thin. Repeating the call completes an interrupted one."""
        self.backing.reserve(layout.reserved_bytes)
        with self.backing.device() as device:
            self.fill_device(device)
        self.backing.reserve(layout.reserved_bytes)  # ext4 zeroes its new tables by punching holes

    def fill_device(self, device: str) -> None:
        """Grow the mounted file system to the size of its device."""
        if self.fs_type == BTRFS:
            size = f"{btrfs.newest_device(self.mount_point)}:max"  # a former sprout has no device 1
            run_program("btrfs", "filesystem", "resize", size, self.mount_point)
        else:
            run_program("resize2fs", device)
        sync_file_system(self.mount_point)

    def destroy(self) -> None:
        """Unmount the file system and free its space. The caller removes the generation's directory."""
        unmount_below(self.mount_point)
        self.metadata.remove()
        self.backing.remove()
