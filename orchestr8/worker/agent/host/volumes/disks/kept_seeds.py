"""Keeps the seeds of a volume's last copy, so that the next copy needs only the changes. Blocking.

    GENERATION/kept-seeds/BASE/N.img   hard links to the seeds (seeds.py)
    GENERATION/mnt/BASE                the read-only snapshot that they equal

This is a cache. Either part may be deleted at any time, and `btrfs receive` checks that the two belong together.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable
from pathlib import Path

from orchestr8.util.trees import BLOCK_BYTES, remove_tree
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks.disk import KEPT_SEEDS, SEEDS, VolumeDisk, is_disk
from orchestr8.worker.agent.host.volumes.disks.snapshots import TEMPORARY_PREFIX, delete_subvolume

KEPT_SECONDS = 3 * 86_400  # lasts over a weekend
_BASE = f"{TEMPORARY_PREFIX}base-"  # a release that does not know it deletes it as a leftover


def keep(source: VolumeDisk, snapshot: Path, copy: VolumeDisk) -> None:
    """Replace the source's seeds with the copy's, and take over its temporary snapshot. Needs the source's lock."""
    forget(source.generation)
    base = snapshot.rename(snapshot.with_name(_BASE + snapshot.name.removeprefix(TEMPORARY_PREFIX)))
    _link_images(copy.generation / SEEDS, source.generation / KEPT_SEEDS / base.name)
    expire(source)


def find_base(source: VolumeDisk) -> Path | None:
    bases = (source.mount_point / each.name for each in source.generation.glob(f"{KEPT_SEEDS}/*"))
    return next(filter(Path.exists, bases), None)


def share(source: VolumeDisk, base: Path, copy: VolumeDisk) -> None:
    _link_images(source.generation / KEPT_SEEDS / base.name, copy.generation / SEEDS)


def forget(generation: Path) -> None:
    """Delete the links. This needs no lock and no mount, and ``expire`` then deletes the snapshot."""
    if is_disk(generation):
        remove_tree(generation / KEPT_SEEDS, ignore_errors=True)


def expire(source: VolumeDisk) -> None:
    """Delete seeds that are too old, and either part that has lost the other. Needs the source's lock."""
    for kept in list(source.generation.glob(f"{KEPT_SEEDS}/*")):
        with contextlib.suppress(FileNotFoundError):
            is_orphan = source.is_mounted and not (source.mount_point / kept.name).exists()
            if is_orphan or abs(time.time() - kept.stat().st_mtime) > KEPT_SECONDS:
                forget(source.generation)
    for base in list(source.mount_point.glob(f"{_BASE}*")):
        if not (source.generation / KEPT_SEEDS / base.name).exists():
            with contextlib.suppress(VolumeFailed):  # the kernel refuses while it is being sent
                delete_subvolume(base)


def forget_largest(generations: Iterable[Path]) -> bool:
    """Forget the seeds that free the most, and return whether there were any. Those that copies mostly use stay."""
    unused = {each: size_bytes for each in filter(is_disk, generations) if (size_bytes := _unused_bytes(each))}
    if unused:
        forget(largest := max(unused, key=unused.__getitem__))
        return not _unused_bytes(largest)
    return False


def _unused_bytes(generation: Path) -> int:
    with contextlib.suppress(OSError):
        images = [each.stat() for each in generation.glob(f"{KEPT_SEEDS}/*/*")]
        unused_blocks = sum(each.st_blocks for each in images if each.st_nlink == 1)
        if 2 * unused_blocks >= sum(each.st_blocks for each in images):
            return unused_blocks * BLOCK_BYTES
    return 0


def _link_images(source: Path, target: Path) -> None:
    target.parent.mkdir(exist_ok=True)
    target.mkdir()
    for image in source.iterdir():
        (target / image.name).hardlink_to(image)
