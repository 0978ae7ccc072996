"""Measures a volume's new files, to distinguish a pod that fills it from one that overwrites its data. Blocking."""

from __future__ import annotations

import bisect
import itertools
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from orchestr8.worker.agent.host.volumes.disks import btrfs

_FILES_MAX, _ROUTINE_FILES_MAX = 50_000, 20_000  # each takes about a second
_EMPTY_FILE_BYTES = 512  # its metadata


def has_added(earlier: Path, live: Path, size_bytes: int) -> bool:
    """Return whether new and longer files have taken this much since a snapshot, or are too many to count."""
    with btrfs.opened(earlier) as before, btrfs.opened(live) as after:
        growth = (
            _growth_bytes(before, each) for each in btrfs.list_changed_inodes(after, btrfs.read_last_change(earlier))
        )
        return any(
            total >= size_bytes or count >= _FILES_MAX for count, total in enumerate(itertools.accumulate(growth))
        )


def routine_bytes(snapshots: Sequence[Path]) -> int:
    """Return the size of the files that the pods regularly replace with new ones, such as dumps or log segments.

    It is the second largest such amount between two snapshots, because the largest may be the mistake to undo.
    """
    created, deleted = [0] * len(snapshots), [0] * (len(snapshots) + 1)
    with ExitStack() as stack:
        trees = [stack.enter_context(btrfs.opened(each)) for each in snapshots]
        for first, inode in _list_created(snapshots, trees):
            created[first] += inode.used_bytes
            deleted[_first_without(trees, first, inode)] += inode.used_bytes
    return sorted([0, 0, *map(min, created, deleted)])[-2]


def _growth_bytes(earlier_tree: int, inode: btrfs.Inode) -> int:
    old = btrfs.find_inode(earlier_tree, inode)
    return max(inode.used_bytes - old.used_bytes, 0) if old else inode.used_bytes + _EMPTY_FILE_BYTES


def _list_created(snapshots: Sequence[Path], trees: Sequence[int]) -> Iterator[tuple[int, btrfs.Inode]]:
    """Yield a limited number of files, each with the index of the first snapshot that has it."""
    for index, tree in enumerate(trees):
        since = btrfs.read_last_change(snapshots[index - 1]) if index else 0
        for inode in itertools.islice(btrfs.list_changed_inodes(tree, since), _ROUTINE_FILES_MAX // len(trees)):
            if not index or btrfs.find_inode(trees[index - 1], inode) is None:
                yield index, inode


def _first_without(trees: Sequence[int], start: int, inode: btrfs.Inode) -> int:
    return bisect.bisect(trees, False, start, key=lambda tree: btrfs.find_inode(tree, inode) is None)
