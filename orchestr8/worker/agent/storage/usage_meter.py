"""Reports what the volumes and the trash take of this node's disk, or of an NFS export.

An image's size costs one call. Only a walk finds the size of the files, so its result is reused.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import NamedTuple

import trio

from orchestr8.api.storage.nas import NfsExport
from orchestr8.rpc.methods.volumes import SpaceReport, TrashSpace, VolumeSpaceUse
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost, volume_failures
from orchestr8.worker.agent.host.volumes.disks.images import TRASH, ImageSpace, measure_images

_NEGLIGIBLE_SECONDS = 0.02  # a shorter walk is simply repeated
_REUSE_FACTOR, _REUSE_SECONDS_MAX = 2_000, 600.0


class _Walk(NamedTuple):
    """``used_bytes`` is what the volume's own file system held at the time, if it has one."""

    file_bytes: int
    used_bytes: int | None
    at: float
    seconds: float

    def is_valid(self, used_bytes: int | None, now: float) -> bool:
        reuse_seconds = _REUSE_FACTOR * (self.seconds - _NEGLIGIBLE_SECONDS)
        if used_bytes is not None and self.used_bytes is not None:
            if used_bytes == self.used_bytes:
                reuse_seconds = math.inf
            elif abs(used_bytes - self.used_bytes) > used_bytes // 8:
                return False
        return now - self.at < min(reuse_seconds, _REUSE_SECONDS_MAX)


class _Disk(NamedTuple):
    """The figures that need no walk. ``used_bytes`` has the mounted file systems."""

    free_bytes: int | None = None
    used_bytes: Mapping[str, int] = {}
    images: Mapping[str, ImageSpace] = {}


class _Place:
    """What is known of the node's disk or of one export. A trash entry never changes, so it is walked once."""

    def __init__(self) -> None:
        self.lock = trio.Lock()
        self._walks: dict[str, _Walk] = {}
        self._entry_bytes: dict[str, int] = {}

    async def measure_volumes(
        self, volumes: VolumeHost, names: Collection[str], disk: _Disk
    ) -> dict[str, VolumeSpaceUse]:
        self._walks, uses = {name: each for name, each in self._walks.items() if name in names}, {}
        for name in sorted(names):
            started, walk, used_bytes = trio.current_time(), self._walks.get(name), disk.used_bytes.get(name)
            if walk is None or not walk.is_valid(used_bytes, started):
                file_bytes = await volumes.directory_bytes(name)
                walk = self._walks[name] = _Walk(file_bytes, used_bytes, started, trio.current_time() - started)
            uses[name] = _split(walk.file_bytes, used_bytes, disk.images.get(name))
        return uses

    async def measure_trash(self, volumes: VolumeHost, disk: _Disk) -> list[TrashSpace]:
        entries, known, found = await volumes.trash.entries(), self._entry_bytes, []
        self._entry_bytes = known = {each.id: known[each.id] for each in entries if each.id in known}
        for entry in entries:
            if (image := disk.images.get(f"{TRASH}/{entry.id}")) is None and entry.id not in known:
                known[entry.id] = await volumes.trash.size_bytes(entry.id)
            size_bytes, origin = image.allocated_bytes if image else known[entry.id], entry.origin
            found.append(TrashSpace(origin.volume, origin.namespace_uid, origin.claim, size_bytes))
        return found


class UsageMeter:
    def __init__(self, volumes: VolumeHost) -> None:
        self._volumes = volumes
        self._places = defaultdict[str, _Place](_Place)

    async def measure(self, export: NfsExport | None) -> SpaceReport:
        """Raises VolumeFailed. The walks of a cancelled call are kept, so the next one gets further."""
        place = self._places[export.address if export else ""]
        async with place.lock, self._volumes.opened(export) as volumes:
            names = await volumes.directories()
            disk = _Disk() if export else await _measure_disk(volumes, names)
            uses = await place.measure_volumes(volumes, names, disk)
            return SpaceReport(volumes=uses, trash=await place.measure_trash(volumes, disk), free_bytes=disk.free_bytes)

    async def measure_allocation(self) -> tuple[dict[str, int], list[TrashSpace]]:
        """Return the disk space of each local volume, and the trash. Raises VolumeFailed.

        It enters no volume's own file system, so it can neither hang on a frozen one nor delay its unmount.
        """
        volumes, place = self._volumes, self._places[""]
        async with place.lock:
            disk, sizes = await _measure_disk(volumes, ()), {}
            for name in sorted(await volumes.directories()):
                image = disk.images.get(name)
                sizes[name] = image.allocated_bytes if image else await volumes.directory_bytes(name)
            return sizes, await place.measure_trash(volumes, disk)


async def _measure_disk(volumes: VolumeHost, names: Collection[str]) -> _Disk:
    try:
        disk, spaces = await volumes.free_space(names)
    except VolumeFailed:
        return _Disk()
    with volume_failures():
        images = await trio.to_thread.run_sync(measure_images, Path(volumes.root))
    used_bytes = {name: each.total_bytes - each.available_bytes for name, each in spaces.items()}
    # A node with a volume group reports its whole disk as free, and cannot tell what the group has left.
    return _Disk(disk.available_bytes if disk.available_bytes < disk.total_bytes else None, used_bytes, images)


def _split(file_bytes: int, used_bytes: int | None, image: ImageSpace | None) -> VolumeSpaceUse:
    """The file system also counts space that is reserved but unwritten, and the image also counts free space."""
    if image is None:
        return VolumeSpaceUse(file_bytes, 0, file_bytes)
    held_bytes = min(used_bytes or 0, image.whole_bytes) if image.has_snapshots else 0
    return VolumeSpaceUse(file_bytes, max(held_bytes - file_bytes, 0), image.allocated_bytes)
