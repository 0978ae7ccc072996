"""Print the bytes of file data that a mounted btrfs volume and its snapshots hold, counting shared blocks once.

Usage: ``python -m tests.bench.volumes.held FILES``, on the volume's host. PostgreSQL's spooled WAL is not data.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path

from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.worker.agent.host.volumes.disks import btrfs


def _list_ranges(files: Path) -> Iterator[tuple[int, int]]:
    with ConfinedDirectory(files) as directory:
        for entry in directory.walk():
            if not entry.is_directory and not entry.relative_path.startswith("wal/"):
                with contextlib.suppress(FileNotFoundError), entry.open_file() as file:
                    for part in btrfs.list_extents(file):
                        start = part.address + part.offset - part.extent_offset
                        yield start, start + part.size_bytes


def held_bytes(files: Path) -> int:
    top, total_bytes, position = files.resolve().parents[1], 0, 0
    trees = [top / "data/files", *top.glob("snapshot-*/files")]
    for start, end in sorted({each for tree in trees for each in _list_ranges(tree)}):
        total_bytes, position = total_bytes + max(end - max(start, position), 0), max(position, end)
    return total_bytes


if __name__ == "__main__":
    print(held_bytes(Path(sys.argv[1])))
