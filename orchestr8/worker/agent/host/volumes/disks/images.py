"""Measures what the file systems of volumes take of the node's disk, without reading their files. Blocking."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from orchestr8.util.trees import BLOCK_BYTES
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks.backing import LogicalVolume
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk, is_disk

TRASH = ".trash"
_IMAGES = ("*.img", "seeds/*.img", "kept-seeds/**/*.img")


class ImageSpace(NamedTuple):
    """``allocated_bytes`` includes an equal part of each image that others use too, and ``whole_bytes`` all of it."""

    allocated_bytes: int
    whole_bytes: int
    has_snapshots: bool


def measure_images(root: Path) -> dict[str, ImageSpace]:
    """Return the space of each volume and trash entry that has a file system, by its directory under ``root``."""
    directories = [*root.glob("[!.]*"), *root.glob(f"{TRASH}/*")]
    generations = {each: list(filter(is_disk, each.glob("*"))) for each in directories}
    blocks = {each: dict(pair for disk in found for pair in _list_blocks(disk)) for each, found in generations.items()}
    users = Counter(identity for each in blocks.values() for identity in each)
    return {
        str(directory.relative_to(root)): ImageSpace(
            sum(size_bytes // users[identity] for identity, size_bytes in sizes.items()),
            sum(sizes.values()),
            any(any(each.glob("snapshots/[!.]*")) for each in generations[directory]),
        )
        for directory, sizes in blocks.items()
        if sizes
    }


def _list_blocks(generation: Path) -> Iterator[tuple[int | Path, int]]:
    """Yield the identity and size of each image and logical volume. The generation may be renamed meanwhile."""
    with contextlib.suppress(OSError, VolumeFailed):
        # No pattern enters the mount point, where a call could hang while a replicated volume is frozen.
        for status in (image.stat() for pattern in _IMAGES for image in generation.glob(pattern)):
            yield status.st_ino, status.st_blocks * BLOCK_BYTES
        disk = VolumeDisk(generation)
        for backing in (disk.backing, disk.metadata):
            if isinstance(backing, LogicalVolume) and backing.path.exists():
                yield backing.path, backing.size_bytes()
