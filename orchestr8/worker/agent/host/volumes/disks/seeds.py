"""Turns a staged volume into a btrfs seed device, and sprouts volumes from seeds. Blocking.

    GENERATION/seeds/N.img   a hard link to the image of device N, which never changes again
    GENERATION/mnt/seed      the files, in a seed. Its received UUID names the source's snapshot that they equal.

A sprout reads its seeds and writes only to its own image. Nobody uses a staged generation, and the worker deletes it
after a crash, so no step here has to be atomic. See docs/development/design/volumes.md.
"""

from __future__ import annotations

import contextlib
import errno
import os
import struct
import time
from collections.abc import Iterator
from pathlib import Path

from orchestr8.limits import MIB
from orchestr8.util.atomic_files import sync_directory
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.trees import BLOCK_BYTES
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import btrfs, space, thin
from orchestr8.worker.agent.host.volumes.disks.disk import SEEDS, VolumeDisk, unmount_below
from orchestr8.worker.agent.host.volumes.disks.layers import Layer, choose_absorbed
from orchestr8.worker.agent.host.volumes.disks.programs import run_program
from orchestr8.worker.agent.host.volumes.disks.snapshots import delete_subvolume

SHARED_BYTES_MIN = 64 * MIB  # less is copied faster than a volume is sprouted
_SEED = "seed"
_DEVICE_BYTES_MIN = 256 * MIB  # btrfs cannot resize a device to less
_RELEASE_SECONDS, _RELEASE_POLL_SECONDS = 20.0, 0.01
_SUPERBLOCK_OFFSETS, _SUPERBLOCK_BYTES = (64 << 10, 64 << 20, 256 << 30), 4096
_SUPERBLOCK = struct.Struct("<I52xQ8s")  # struct btrfs_super_block: checksum, flags, magic
_CHECKED_FROM, _FLAGS_AT, _SEEDING, _MAGIC = 32, 56, 1 << 32, b"_BHRfS_M"


def is_worth_sharing(disk: VolumeDisk) -> bool:
    if not disk.is_thin:
        return False
    btrfs.commit(disk.mount_point)
    with thin.capacity_lock(disk.generation):
        return thin.measure(disk).used_bytes >= SHARED_BYTES_MIN


def begin_chain(disk: VolumeDisk, snapshot: Path) -> None:
    """Mark the files as equal to a snapshot of their source, as if they had been received from it."""
    btrfs.set_received(disk.files.parent, snapshot)
    disk.files.parent.rename(disk.mount_point / _SEED)


def begin_layer(disk: VolumeDisk, size_bytes: int) -> None:
    """Mount a generation that has only seeds, so that it can receive changes. Pods have chosen the paths in them."""
    with _unguarded(disk):
        _sprout(disk, size_bytes)
    kernel.distrust(str(disk.mount_point))


def end_layer(disk: VolumeDisk, received: str) -> None:
    """Replace the earlier files with the subvolume that has been received, and shorten the chain if that is due."""
    top = disk.mount_point
    delete_subvolume(top / _SEED)
    (top / received).rename(top / _SEED)
    space.wait_for_deletions(top)
    live = btrfs.read_seed_usage(top)
    with thin.capacity_lock(disk.generation):
        new_bytes = thin.measure(disk).own_bytes
    layers = [
        Layer(live.get(device, 0), image.stat().st_blocks * BLOCK_BYTES, device) for device, image in disk.seeds.items()
    ]
    for layer in choose_absorbed(layers, new_bytes):
        disk.absorb_seed(layer.device)


def seal(disk: VolumeDisk, size_bytes: int) -> None:
    """Make the volume's image its newest seed, and continue in an empty one, with this capacity in all."""
    top = disk.mount_point
    with _unguarded(disk):
        thin.remove_balloon(disk)
        thin.trim(disk)
        used_bytes, image = thin.measure(disk).used_bytes, disk.generation / SEEDS / f"{btrfs.newest_device(top)}.img"
        if used_bytes > size_bytes:
            raise VolumeFailed("the seeds hold more than the copy may")
        with disk.device() as device, _unmounted(disk, device) as descriptor:
            _set_seeding(descriptor)
        image.parent.mkdir(exist_ok=True)
        disk.backing.path.rename(image)
        _sprout(disk, max((size_bytes - used_bytes) // MIB * MIB, _DEVICE_BYTES_MIN))
        # A snapshot has no received UUID, which would make this volume's own snapshots pass for its source's.
        run_program("btrfs", "subvolume", "snapshot", top / _SEED, disk.files.parent)
        delete_subvolume(top / _SEED)
        btrfs.commit(top)
        thin.set_capacity(disk, size_bytes)
    for directory in (image.parent, disk.generation):
        sync_directory(directory)


@contextlib.contextmanager
def _unguarded(disk: VolumeDisk) -> Iterator[None]:
    with thin.blocks_lock(disk.generation), thin.capacity_lock(disk.generation):
        yield


def _sprout(disk: VolumeDisk, size_bytes: int) -> None:
    """Before Linux 6.12, a remount would leave the file system unable to free deleted subvolumes."""
    disk.image.create_sparse(size_bytes)
    with disk.device() as device:
        disk.add_to_seeds(device)
        with _unmounted(disk, device):
            pass
        disk.mount()
    _remove_unmixed_chunks(disk.mount_point)


def _remove_unmixed_chunks(top: Path) -> None:
    """The kernel gives a sprout a chunk for metadata alone, which a mixed file system counts as free but cannot use.

    A full volume would then accept writes, and lose them when it flushes them.
    """
    for start in btrfs.list_chunks(top, btrfs.METADATA_CHUNK):
        run_program("btrfs", "balance", "start", *(f"-{kind}vrange={start}..{start + 1}" for kind in "dm"), top)
    if btrfs.list_chunks(top, btrfs.METADATA_CHUNK):
        raise VolumeFailed("the sprout has kept a chunk that it cannot use")


@contextlib.contextmanager
def _unmounted(disk: VolumeDisk, device: str) -> Iterator[int]:
    """Unmount, and open the device exclusively. That fails while any process still uses it."""
    unmount_below(disk.mount_point)
    disk.mount_point.rmdir()  # also unmounts it in the private mount namespaces that have begun meanwhile
    disk.mount_point.mkdir()
    deadline = time.monotonic() + _RELEASE_SECONDS
    while True:
        try:
            descriptor = os.open(device, os.O_RDWR | os.O_EXCL | os.O_CLOEXEC)
            break
        except OSError as error:
            if error.errno != errno.EBUSY or time.monotonic() >= deadline:
                raise
        time.sleep(_RELEASE_POLL_SECONDS)
    with closing_fd(descriptor):
        yield descriptor


def _set_seeding(device: int) -> None:
    """Do what `btrfstune -S 1` does. It would search the host for the earlier seeds, and open other copies' devices."""
    for offset in _SUPERBLOCK_OFFSETS:
        block = bytearray(os.pread(device, _SUPERBLOCK_BYTES, offset).ljust(_SUPERBLOCK_BYTES, b"\0"))
        checksum, flags, magic = _SUPERBLOCK.unpack_from(block)
        if magic == _MAGIC and checksum == _crc32c(block[_CHECKED_FROM:]):
            struct.pack_into("<Q", block, _FLAGS_AT, flags | _SEEDING)
            struct.pack_into("<I", block, 0, _crc32c(block[_CHECKED_FROM:]))
            os.pwrite(device, block, offset)
        elif offset == _SUPERBLOCK_OFFSETS[0]:  # a small device lacks the spare ones
            raise VolumeFailed("the seed's superblock has an unknown format")
    os.fsync(device)


def _crc32c(data: bytearray) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF
