"""Check that a database which fills 90% of a ``disk`` claim survives ten times its size in updates. It needs root.

python -m tests.bench.volumes.capacity [--directory DIRECTORY] [--mib N] [--rounds N] [--row-bytes N]

SQLite overwrites random rows without `fsync`, and an automatic snapshot precedes each round.
"""

from __future__ import annotations

import argparse
import contextlib
import sqlite3
import tempfile
import time
from pathlib import Path

import trio

from orchestr8.api.storage.layout import BTRFS, VolumeLayout
from orchestr8.limits import MIB
from orchestr8.rpc.methods.volumes import SnapshotRequest
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from orchestr8.worker.agent.host.volumes.disks.space import VolumeSpace
from tests.support.disks import FullDatabase, keeping, start


async def measure(root: Path, size_bytes: int, rounds: int, row_bytes: int) -> None:
    """The worker's own task frees space, and races with the database. An automatic snapshot precedes every round."""
    volumes, layout = start(root), VolumeLayout(fs_type=BTRFS, size_bytes=size_bytes)
    files = Path(await volumes.ensure_directory("pv", make=True, layout=layout))

    def update() -> int:
        return min(VolumeSpace.of_files(files).free_bytes for _ in database.update())

    print("| round | seconds | least free space | snapshots deleted so far |\n|---|---|---|---|")
    with contextlib.closing(FullDatabase(files, size_bytes, row_bytes)) as database:
        async with keeping(volumes, layout) as reports:
            for number in range(1, rounds + 1):
                await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id=f"a{number}", automatic=True))
                started = time.monotonic()
                try:
                    free_bytes = await trio.to_thread.run_sync(update)
                except sqlite3.Error as error:
                    raise SystemExit(f"round {number} failed: {error}") from error
                seconds = time.monotonic() - started
                print(f"| {number} | {seconds:.0f} | {free_bytes // MIB} MiB | {len(reports)} |", flush=True)
        if not database.is_intact():
            raise SystemExit("the database is corrupt")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--directory", type=Path, default=Path("/var/tmp"), help="a directory on the disk to measure")
    parser.add_argument("--mib", type=int, default=1024, help="the claim's size")
    parser.add_argument("--rounds", type=int, default=10, help="each updates as many bytes as the database has")
    parser.add_argument("--row-bytes", type=int, default=3900, help="the default fills one page")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=arguments.directory) as temporary, contextlib.ExitStack() as stack:
        root = Path(temporary)
        stack.callback(unmount_below, root)
        sizes = arguments.mib * MIB, arguments.rounds, arguments.row_bytes
        trio.run(measure, root, *sizes)


if __name__ == "__main__":
    main()
