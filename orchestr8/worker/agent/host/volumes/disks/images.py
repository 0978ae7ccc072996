"""Measures what the file systems of volumes take of the node's disk, without reading their files. Blocking."""

from __future__ import annotations

import contextlib
import os
from collections import Counter
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from orchestr8.util.trees import BLOCK_BYTES
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks.backing import LogicalVolume
from orchestr8.worker.agent.host.volumes.disks.disk import DISK_PREFIX, KEPT_SEEDS, SEEDS, VolumeDisk

TRASH = ".trash"


class ImageSpace(NamedTuple):
    """``allocated_bytes`` includes an equal part of each image that others use too, and ``whole_bytes`` all of it."""

    allocated_bytes: int
    whole_bytes: int
    has_snapshots: bool


def measure_images(root: Path) -> dict[str, ImageSpace]:
    """Return the space of each volume and trash entry that has a file system, by its directory under ``root``."""
    directories = [*_list_names(str(root)), *(f"{TRASH}/{each}" for each in _list_names(f"{root}/{TRASH}"))]
    generations = {
        each: [f"{root}/{each}/{name}" for name in _list_names(f"{root}/{each}") if DISK_PREFIX in name]
        for each in directories
    }
    blocks = {each: dict(pair for disk in found for pair in _list_blocks(disk)) for each, found in generations.items()}
    users = Counter(identity for each in blocks.values() for identity in each)
    return {
        directory: ImageSpace(
            sum(size_bytes // users[identity] for identity, size_bytes in sizes.items()),
            sum(sizes.values()),
            any(_list_names(f"{each}/snapshots") for each in generations[directory]),
        )
        for directory, sizes in blocks.items()
        if sizes
    }


def _list_blocks(generation: str) -> Iterator[tuple[int | Path, int]]:
    """Yield the identity and size of each image and logical volume. The generation may be renamed meanwhile."""
    # Nothing here enters the mount point, where a call could hang while a replicated volume is frozen.
    kept = (f"{generation}/{KEPT_SEEDS}/{each}" for each in _list_names(f"{generation}/{KEPT_SEEDS}"))
    own, seeds = _list_images(generation), map(_list_images, (f"{generation}/{SEEDS}", *kept))
    with contextlib.suppress(OSError, VolumeFailed):
        for status in map(os.stat, chain(own, *seeds)):
            yield status.st_ino, status.st_blocks * BLOCK_BYTES
        if not own:
            disk = VolumeDisk(Path(generation))
            for backing in (disk.backing, disk.metadata):
                if isinstance(backing, LogicalVolume) and backing.path.exists():
                    yield backing.path, backing.size_bytes()


def _list_images(directory: str) -> list[str]:
    return [f"{directory}/{name}" for name in _list_names(directory) if name.endswith(".img")]


def _list_names(directory: str) -> list[str]:
    """Return the names that are not hidden. This runs every minute for every volume, and pathlib is too slow."""
    try:
        return [name for name in os.listdir(directory) if not name.startswith(".")]  # noqa: PTH208
    except OSError:
        return []
