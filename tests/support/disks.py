"""Real ``disk`` volumes for tests and benchmarks: a database that fills one, and volumes in an old layout."""

from __future__ import annotations

import contextlib
import os
import random
import sqlite3
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import trio

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.worker.agent.host.volumes.base import SpacePolicy, VolumeBounds
from orchestr8.worker.agent.host.volumes.disks import loop
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from orchestr8.worker.agent.storage.disk_keeper import DiskKeeper
from tests.releases import fixture_path

_BATCH_BYTES = 1 << 20


def start(root: Path) -> LinuxVolumes:
    volumes = LinuxVolumes(root / "state", root / "run")
    volumes.prepare()
    return volumes


@contextlib.asynccontextmanager
async def keeping(volumes: LinuxVolumes, layout: VolumeLayout) -> AsyncIterator[list[Any]]:
    """Run the worker's upkeep of the volume ``pv``. Yield its reports, and the types and reasons of its events."""
    sent: list[Any] = []
    volume = storage.PersistentVolume(
        metadata=ObjectMeta(name="pv", annotations={storage.PROVISIONED_BY: storage.DISK_PROVISIONER}),
        spec=storage.PersistentVolumeSpec(local=storage.LocalVolumeSource(fs_type=layout.fs_type)),
    )
    context: Any = SimpleNamespace(
        host=SimpleNamespace(volumes=volumes),
        settings=SimpleNamespace(node_name="w1"),
        assignments=lambda: SimpleNamespace(volumes=lambda: [volume], volume=lambda name: volume),
        outbox=SimpleNamespace(
            volume=lambda report: sent.append(report.what),
            event=lambda regarding, kind, reason, message, purged=None: sent.append((kind, reason)),
        ),
    )
    has_begun = trio.Event()

    class Keeper(DiskKeeper):
        async def _snapshot_if_due(self, volume: storage.PersistentVolume) -> bool:
            is_covered = await super()._snapshot_if_due(volume)
            has_begun.set()
            return is_covered

    bounds = {"pv": VolumeBounds(layout.reserved_bytes, layout.reserved_bytes)}
    async with guarding(volumes, bounds), trio.open_nursery() as nursery:
        nursery.start_soon(Keeper(context).run)
        await has_begun.wait()  # during a snapshot, a full btrfs fails writes with EAGAIN instead of ENOSPC
        yield sent
        nursery.cancel_scope.cancel()


@contextlib.asynccontextmanager
async def guarding(volumes: LinuxVolumes, bounds: dict[str, VolumeBounds], kept_bytes: int = 0) -> AsyncIterator[None]:
    """Run the worker's guard of thin volumes. ``bounds`` may be changed meanwhile."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(volumes.disks.guard_space, lambda: SpacePolicy(dict(bounds), lambda total: kept_bytes))
        yield
        nursery.cancel_scope.cancel()


@contextlib.contextmanager
def host_disk(directory: Path, size_bytes: int) -> Iterator[Path]:
    """Yield a new ext4 of this size, without blocks that are reserved for root."""
    image, root = directory / "host.img", directory / "host"
    root.mkdir()
    with image.open("wb") as file:
        file.truncate(size_bytes)
    subprocess.run(["mkfs.ext4", "-q", "-m0", "-Enodiscard", image], check=True)
    with loop.attached(image, may_discard=True) as device:
        subprocess.run(["mount", "-onoinit_itable", device, root], check=True)
    try:
        yield root
    finally:
        unmount_below(root)
        image.unlink()


def unpack_released_volume(root: Path, fs_type: str) -> None:
    """Unpack an empty volume ``pv`` of release 961f5a10. With btrfs, its snapshot ``old`` lacks a subvolume."""
    subprocess.run(["tar", "-xf", fixture_path("961f5a10", f"{fs_type}-volume.tar.xz"), "-C", root], check=True)


class FullDatabase:
    """An SQLite database of 90% of a claim's size, whose rows are overwritten at random, without fsync."""

    def __init__(self, directory: Path, claim_bytes: int, row_bytes: int) -> None:
        path = directory / "database"
        self._connection = sqlite3.connect(path, check_same_thread=False)
        self._connection.execute("pragma locking_mode=exclusive")  # with shared memory, a full disk raises SIGBUS
        self._connection.executescript(
            "pragma journal_mode=wal; pragma synchronous=off; create table rows (id integer primary key, value blob)"
        )
        self._row_bytes, self._batch_rows = row_bytes, _BATCH_BYTES // row_bytes
        self._rows = 0
        self._random = random.Random(0)
        while path.stat().st_size < claim_bytes * 0.9:
            self._write("insert into rows (value, id) values (?, ?)", range(self._rows, self._rows + self._batch_rows))
            self._rows += self._batch_rows
        self._size_bytes = path.stat().st_size

    def update(self) -> Iterator[None]:
        """Overwrite as many bytes as the file has, and yield after each MiB. Raises sqlite3.Error."""
        for _ in range(-(-self._size_bytes // (self._batch_rows * self._row_bytes))):
            rows = self._random.choices(range(self._rows), k=self._batch_rows)
            self._write("update rows set value = ? where id = ?", rows)
            yield

    def is_intact(self) -> bool:
        return self._connection.execute("pragma integrity_check").fetchall() == [("ok",)]

    def close(self) -> None:
        with contextlib.suppress(sqlite3.Error):
            self._connection.close()

    def _write(self, statement: str, rows: range | list[int]) -> None:
        value = os.urandom(self._row_bytes)
        with self._connection:
            self._connection.executemany(statement, ((value, row) for row in rows))
