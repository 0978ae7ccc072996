"""``python -m tests.bench.volumes.backup``: a node's backup beside plain restic on the same data.

Prints the median times of a first and an unchanged backup to a directory, and the peak memory of the process that runs
the node's backup service, for a volume of the given size and for one a tenth as large. The first backup includes
`restic init`. The service also walks the files, and ends with `restic check`.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import re
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import trio

from orchestr8.backup.restic.messages import Repository
from orchestr8.util.trees import remove_tree
from tests.support.backup.node import BackupNode
from tests.support.backup.servers import RESTIC

_FILES_PER_DIRECTORY = 500


def _node(directory: Path) -> BackupNode:
    return BackupNode(directory, Repository(address=f"file://{directory}/target", path="volume", password="bench"))


def _fill(directory: Path, size_mib: int, count: int) -> Path:
    files = trio.run(_node(directory).files)
    for number in range(count):
        parent = files / str(number // _FILES_PER_DIRECTORY)
        parent.mkdir(exist_ok=True)
        (parent / str(number)).write_bytes(os.urandom((size_mib << 20) // count))
    return files


def _measure_ours(directory: Path) -> tuple[float, float, float]:
    """Return the seconds of a first and an unchanged backup, and this process's peak memory in MiB."""

    async def back_up_twice() -> tuple[float, float]:
        node, started = _node(directory), time.monotonic()
        await node.back_up()
        between = time.monotonic()
        await node.back_up()
        return between - started, time.monotonic() - between

    (directory / "target" / "cluster").mkdir(parents=True)
    first, unchanged = trio.run(back_up_twice)
    remove_tree(directory / "target")
    (peak_kib,) = re.findall(r"VmHWM:\s+(\d+)", Path("/proc/self/status").read_text())
    return first, unchanged, int(peak_kib) / 1024


def _measure_plain(directory: Path, files: Path) -> tuple[float, float]:
    """Return the seconds of a first backup, including `restic init` as ours does, and of an unchanged one."""
    with tempfile.TemporaryDirectory(dir=directory) as scratch:

        def timed(*arguments: str) -> float:
            started = time.monotonic()
            command = [RESTIC, "--quiet", "--repo", f"{scratch}/repo", "--cache-dir", f"{scratch}/cache", *arguments]
            subprocess.run(command, cwd=files, env={"RESTIC_PASSWORD": "bench"}, check=True, capture_output=True)
            return time.monotonic() - started

        return timed("init") + timed("backup", "."), timed("backup", ".")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size-mib", type=int, default=1_000)
    parser.add_argument("--files", type=int, default=20_000)
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()
    os.environ["PATH"] = f"{RESTIC.parent}:{os.environ['PATH']}"
    for divisor in (10, 1):
        size_mib, count = options.size_mib // divisor, max(options.files // divisor, 1)
        with tempfile.TemporaryDirectory() as scratch:
            directory, ours, plain = Path(scratch), [], []
            files = _fill(directory, size_mib, count)
            for _ in range(options.rounds):
                os.sync()
                with multiprocessing.get_context("spawn").Pool(1) as pool:  # a new process has its own peak memory
                    ours.append(pool.apply(_measure_ours, (directory,)))
                os.sync()
                plain.append(_measure_plain(directory, files))
        print(f"{size_mib} MiB in {count} files: the service's peak memory is {max(each[2] for each in ours):.1f} MiB")
        for column, name in enumerate(("first", "unchanged")):
            our_seconds, plain_seconds = (statistics.median(each[column] for each in runs) for runs in (ours, plain))
            ratio = our_seconds / plain_seconds
            print(f"  {name} backup: {our_seconds:.2f} s, plain restic {plain_seconds:.2f} s, ratio {ratio:.2f}")


if __name__ == "__main__":
    main()
