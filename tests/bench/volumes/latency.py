"""Measure the commit latency of the class ``disk`` beside ``local``. It needs root.

python -m tests.bench.volumes.latency [--directory DIRECTORY] [--commits N]
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sqlite3
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from orchestr8.api.storage.layout import BTRFS, EXT4, VolumeLayout
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk, unmount_below

THIN, ALLOCATED = "disk, btrfs", "disk, btrfs, fully allocated"
_PAGE_BYTES, _PAGES = 8192, 2048


@contextlib.contextmanager
def _page_commits(directory: Path) -> Iterator[Callable[[int], None]]:
    """Overwrite a page of an existing file and flush it, as PostgreSQL does in its write-ahead log."""
    with (directory / "log").open("wb", buffering=0) as file:
        file.write(bytes(_PAGE_BYTES * _PAGES))
        os.fsync(file.fileno())
        page = os.urandom(_PAGE_BYTES)

        def commit(number: int) -> None:
            os.pwrite(file.fileno(), page, number % _PAGES * _PAGE_BYTES)
            os.fdatasync(file.fileno())

        yield commit


@contextlib.contextmanager
def _sqlite_commits(directory: Path) -> Iterator[Callable[[int], None]]:
    with contextlib.closing(sqlite3.connect(directory / "sqlite", isolation_level=None)) as database:
        database.execute("create table records (number integer)")

        def commit(number: int) -> None:
            database.execute("insert into records values (?)", (number,))

        yield commit


def measure(parent: Path, commits: int) -> dict[tuple[str, str], list[float]]:
    """Return commit times in seconds by workload and class. The classes take turns, so noise affects all alike."""
    seconds: dict[tuple[str, str], list[float]] = {}
    with tempfile.TemporaryDirectory(dir=parent) as temporary, contextlib.ExitStack() as stack:
        root = Path(temporary)
        stack.callback(unmount_below, root)
        directories = {"local": root}
        for name, fs_type in {"disk, ext4": EXT4, THIN: BTRFS, ALLOCATED: BTRFS}.items():
            generation = root / f"disk-{len(directories)}"
            generation.mkdir()
            layout = VolumeLayout(fs_type=fs_type, size_bytes=1 << 30)
            disk = VolumeDisk.create(generation, layout)
            if name == ALLOCATED:
                disk.backing.reserve(layout.reserved_bytes)
            directories[name] = disk.files
        for workload, prepare in (("8 KiB and fdatasync", _page_commits), ("SQLite commit", _sqlite_commits)):
            writers = {name: stack.enter_context(prepare(directory)) for name, directory in directories.items()}
            for number in range(commits):
                for name, commit in writers.items():
                    start = time.perf_counter()
                    commit(number)
                    seconds.setdefault((workload, name), []).append(time.perf_counter() - start)
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--directory", type=Path, default=Path("/var/tmp"), help="a directory on the disk to measure")
    parser.add_argument("--commits", type=int, default=1000)
    arguments = parser.parse_args()
    print("| workload | class | median | p99 | median, times local's |\n|---|---|---|---|---|")
    measured = measure(arguments.directory, arguments.commits)
    for (workload, name), seconds in measured.items():
        median, p99 = statistics.median(seconds), statistics.quantiles(seconds, n=100, method="inclusive")[-1]
        ratio = median / statistics.median(measured[workload, "local"])
        print(f"| {workload} | {name} | {median * 1000:.2f} ms | {p99 * 1000:.2f} ms | {ratio:.1f} |")


if __name__ == "__main__":
    main()
