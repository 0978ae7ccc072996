"""The disks of a simulated cluster, with snapshots, and its backup target. The agents that use them are real.

A volume holds one log. Each ``echo TEXT >> FILE`` of a pod appends a line, to which a unique number is added.
"""

from __future__ import annotations

import datetime as dt
import itertools
import zlib
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection
from contextlib import aclosing, asynccontextmanager, nullcontext, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest
import trio

from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.file_notes import ArchiveNotes, FileNotes
from orchestr8.api.storage.layout import BTRFS_FEATURE, DISK_FEATURE, RESTIC_FEATURE, THIN_FEATURE, TRASH_FEATURE
from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.restic.messages import BackupRecord, Repository, TrialReport
from orchestr8.rpc.methods.volumes import (
    PERIODIC_PREFIX,
    RESTORES,
    ChangeSummary,
    CloneRequest,
    GrowRequest,
    RebaseRequest,
    SnapshotGroup,
    SnapshotInfo,
    SnapshotReference,
    SnapshotRequest,
)
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.host.volumes.base import FreeSpace, FrozenFiles, VolumeFailed
from tests.fakes.volumes import FakeVolumes, NoDisks
from tests.simulation.cluster.queries import view_of
from tests.simulation.cluster.world import World

_DISK = FreeSpace(total_bytes=100 << 30, available_bytes=50 << 30)
_AHEAD_BYTES = 8 << 30


class _Snapshots(NoDisks):
    def __init__(self, volumes: _Volumes, clock: Clock) -> None:
        self._volumes, self._clock = volumes, clock
        self.taken: dict[tuple[str, str], tuple[SnapshotInfo, bytes]] = {}
        self._last_periodic: dict[str, bytes] = {}
        self.rebased: set[RebaseRequest] = set()

    async def grow(self, request: GrowRequest) -> None:
        await trio.sleep(0.1)

    async def clone(self, request: CloneRequest) -> FileNotes:
        data = (
            self.taken[request.source, request.snapshot][1] if request.snapshot else self._volumes.data[request.source]
        )
        await trio.sleep(self._volumes.copy_seconds)
        self._volumes.data.setdefault(request.name, data)
        return FileNotes()

    async def rebase(self, request: RebaseRequest) -> None:
        await trio.sleep(0.1)
        if request.volume in self._volumes.bulk_bytes:
            raise VolumeFailed("the volume has too little space for the data that differs")
        self.rebased.add(request)

    async def create_snapshot(self, request: SnapshotRequest) -> SnapshotInfo:
        await trio.sleep(0.1)
        if request.volume not in self._volumes.data:
            raise VolumeFailed(f"persistentvolume {request.volume} is not on this node")
        info = SnapshotInfo(**msgspec.structs.asdict(request), created_at=self._clock.now())
        return self.taken.setdefault((request.volume, request.id), (info, self._volumes.data[request.volume]))[0]

    async def create_together(self, group: SnapshotGroup, keep_step: Callable[[], Awaitable[None]]) -> list[str]:
        async def create(request: SnapshotRequest) -> None:
            with suppress(VolumeFailed):
                taken.append((await self.create_snapshot(request)).volume)

        taken: list[str] = []
        await keep_step()
        await keep_step()
        async with trio.open_nursery() as nursery:
            for request in group.snapshots:
                nursery.start_soon(create, request)
        await keep_step()
        return taken

    async def list_snapshots(self, volume: str) -> list[SnapshotInfo]:
        await trio.lowlevel.checkpoint()
        return [info for (place, _), (info, _) in self.taken.items() if volume in ("", place)]

    list_trashed_snapshots = list_snapshots

    def move(self, source: str, target: str) -> None:
        """Snapshots travel with their data between a volume and a trash entry."""
        self.taken = {(target if place == source else place, name): each for (place, name), each in self.taken.items()}
        self._last_periodic.pop(source, None)

    async def take_periodic(self, volume: str) -> None:
        await trio.lowlevel.checkpoint()
        if (data := self._volumes.data.get(volume)) not in (None, self._last_periodic.get(volume)):
            now, self._last_periodic[volume] = self._clock.now(), data
            info = SnapshotInfo(volume=volume, id=f"{PERIODIC_PREFIX}{now:%d%H%M%S%f}", automatic=True, created_at=now)
            self.taken[volume, info.id] = info, data

    async def read_version(self, volume: str) -> str:
        await trio.lowlevel.checkpoint()
        if volume not in self._volumes.data:
            raise VolumeFailed(f"persistentvolume {volume} is not on this node")
        return f"{zlib.crc32(self._volumes.data[volume]):08x}"

    async def trim_automatic(self, volume: str) -> list[Any]:
        await trio.lowlevel.checkpoint()
        return []

    async def delete_snapshot(self, snapshot: SnapshotReference) -> None:
        await trio.lowlevel.checkpoint()
        self.taken.pop((snapshot.volume, snapshot.id), None)

    async def roll_back(self, snapshot: SnapshotReference) -> None:
        await trio.sleep(0.1)
        self._volumes.data[snapshot.volume] = self.taken[snapshot.volume, snapshot.id][1]

    @asynccontextmanager
    async def frozen(self, volume: str, snapshot_id: str = "") -> AsyncIterator[FrozenFiles]:
        yield FrozenFiles(path=f"{self._volumes.root}/{volume}@{snapshot_id}", is_snapshot=True)


class _Volumes(FakeVolumes):
    def __init__(self, node: str, clock: Clock, bulk_bytes: dict[str, int]) -> None:
        super().__init__()
        self.bulk_bytes = bulk_bytes
        self.root, self.disks = f"/fake/{node}", _Snapshots(self, clock)
        self.copy_seconds, self.transfer_seconds = 1.5, 0.0
        self._clock = clock
        self.frozen_data: dict[str, bytes] = {}

    @asynccontextmanager
    async def frozen(self, name: str) -> AsyncIterator[FrozenFiles]:
        async with super().frozen(name) as files:
            self.frozen_data[name] = self.data[name]
            yield files

    def move_to_trash(self, name: str, origin: TrashOrigin) -> None:
        self.trash.now = self._clock.now()
        super().move_to_trash(name, origin)
        self.disks.move(name, next(reversed(self.trash.kept)))

    async def undelete(self, name: str, entry_id: str, replaced: TrashOrigin) -> None:
        if RebaseRequest(name, entry_id) in self.disks.rebased and name in self.data:
            points = [data for (place, _), (each, data) in self.disks.taken.items() if place == name and each.note]
            if points[-1:] != [self.data[name]]:
                point = SnapshotRequest(volume=name, id=f"before-{entry_id}", automatic=True, note={RESTORES: entry_id})
                await self.disks.create_snapshot(point)
            self.data[name] = self.trash.take(entry_id)
            self.disks.taken = {key: each for key, each in self.disks.taken.items() if key[0] != entry_id}
            return
        await super().undelete(name, entry_id, replaced)
        self.disks.move(entry_id, name)

    def earlier_data(self, name: str, version: str) -> bytes | None:
        found = (data for info, data in self.disks.taken.values() if (info.volume, info.id) == (name, version))
        return next(found, super().earlier_data(name, version))

    @asynccontextmanager
    async def read(
        self, name: str, on_notes: Callable[[ArchiveNotes], None], version: str = ""
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        async with super().read(name, on_notes, version) as pieces:
            data = b"".join([piece async for piece in pieces])
        async with aclosing(_trickle(data, self.transfer_seconds)) as slowly:
            yield slowly

    async def features(self) -> tuple[str, ...]:
        await trio.lowlevel.checkpoint()
        return TRASH_FEATURE, RESTIC_FEATURE, DISK_FEATURE, BTRFS_FEATURE, THIN_FEATURE

    async def read_image_file(self, image_root: str, path: str) -> str:
        await trio.lowlevel.checkpoint()
        return "nogroup:x:65534:\n" if path.endswith("group") else ""

    async def free_space(self, names: Collection[str]) -> tuple[FreeSpace, dict[str, FreeSpace]]:
        await trio.lowlevel.checkpoint()
        used = {name: self.bulk_bytes[name] for name in names if name in self.bulk_bytes}
        return _DISK, {name: FreeSpace(size + _AHEAD_BYTES, _AHEAD_BYTES, is_thin=True) for name, size in used.items()}

    async def directory_bytes(self, name: str) -> int:
        return await super().directory_bytes(name) + self.bulk_bytes.get(name, 0)


async def _trickle(data: bytes, seconds: float) -> AsyncGenerator[bytes, None]:
    starts = range(0, len(data), len(data) // 8 + 1)
    for start in starts:
        await trio.sleep(seconds / len(starts))
        yield data[start : start + starts.step]


class _Restic:
    """One repository, as one node sees it."""

    def __init__(self, backups: list[tuple[BackupRecord, bytes]], volumes: _Volumes, clock: Clock) -> None:
        self._backups, self._volumes, self._clock = backups, volumes, clock

    async def back_up(self, directory: Path, *, on_progress: object, pause: object, **fields: Any) -> BackupRecord:
        data = self._volumes.data[directory.name]
        await trio.sleep(self._volumes.copy_seconds)
        record = BackupRecord(id=f"{len(self._backups):08x}", at=self._clock.now(), size_bytes=len(data), **fields)
        self._backups.append((record, data))
        return record

    async def save_part(self, directory: Path, *, volume_uid: str, taken_at: dt.datetime, **_: object) -> object:
        data = self._volumes.frozen_data[directory.name]
        await trio.sleep(self._volumes.copy_seconds)
        fields = {"at": taken_at, "volume_uid": volume_uid, "size_bytes": len(data), "is_continuous": True}
        return SimpleNamespace(record=BackupRecord(id=f"c{len(self._backups):07x}", **fields), data=data)

    async def confirm(self, pending: Any) -> None:
        await trio.lowlevel.checkpoint()
        self._backups.append((pending.record, pending.data))

    async def list_backups(self) -> list[BackupRecord]:
        await trio.lowlevel.checkpoint()
        return [record for record, _ in self._backups]

    async def restore(self, backup_id: str, directory: Path, *, on_progress: object) -> FileNotes:
        await trio.sleep(self._volumes.copy_seconds)
        (self._volumes.staged[str(directory)],) = (data for record, data in self._backups if record.id == backup_id)
        return FileNotes()

    async def check(self, *_: object, **__: object) -> None:
        await trio.lowlevel.checkpoint()

    async def prune(self, *_: object) -> list[BackupRecord]:
        await trio.lowlevel.checkpoint()
        return []


class SimStorage:
    """Create it before the world starts.

    ``writes`` lists every line that a pod has written, and ``backups`` the records and data of each repository.
    A volume in ``bulk_bytes`` reports that much use, on whichever node it is.
    """

    def __init__(self, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
        self.writes: list[str] = []
        self.backups: dict[str, list[tuple[BackupRecord, bytes]]] = defaultdict(list)
        self._world = world
        self.bulk_bytes: dict[str, int] = {}
        self._volumes = {name: _Volumes(name, world.clock, self.bulk_bytes) for name in world.workers}
        numbers = itertools.count(1)  # real entries have random IDs, which differ between nodes
        for name, worker in world.workers.items():
            worker.host.volumes, worker.runtime.append_to_mount = self._volumes[name], self._append
            self._volumes[name].trash.numbers = numbers
        package = "orchestr8.worker.agent.storage"
        monkeypatch.setattr(f"{package}.backups.open_restic", self._open_restic)
        monkeypatch.setattr("orchestr8.master.storage.backups.catalog._read_on_master", self._list_on_master)
        monkeypatch.setattr(f"{package}.backups.try_restore", AsyncMock(return_value=TrialReport()))
        monkeypatch.setattr(f"{package}.group_backups._paused", lambda *_: nullcontext())  # writes are rare here
        monkeypatch.setattr(f"{package}.snapshots.summarize_changes", lambda *paths: ChangeSummary(modified=1))

    def slow_down(self, seconds: float) -> None:
        """Make every copy of a volume take this long."""
        for volumes in self._volumes.values():
            volumes.copy_seconds = volumes.transfer_seconds = seconds

    def volume(self, claim: str, namespace: str = "default") -> PersistentVolume:
        view = view_of(self._world)
        return view.get(PersistentVolume, "", view.get(PersistentVolumeClaim, namespace, claim).spec.volume_name)

    def lines(self, claim: str, namespace: str = "default") -> list[str]:
        """Return the lines in a claim's volume, with their numbers."""
        volume = self.volume(claim, namespace)
        return self._volumes[storage.node_of(volume)].data[volume.metadata.name].decode().splitlines()

    def read(self, claim: str, namespace: str = "default") -> list[str]:
        """Return the lines in a claim's volume, as the pods wrote them."""
        return [line.rpartition(" #")[0] for line in self.lines(claim, namespace)]

    def write(self, claim: str, text: str, namespace: str = "default") -> None:
        """Append a line as a pod would."""
        volume = self.volume(claim, namespace)
        self._append(f"{storage.node_of(volume)}/{volume.metadata.name}", text.encode())

    def last_restore_point(self, claim: str) -> list[str]:
        """Return the lines in the newest snapshot of a claim's volume, as the pods wrote them."""
        volume = self.volume(claim)
        taken = self._volumes[storage.node_of(volume)].disks.taken.values()
        *_, data = (data for info, data in taken if info.volume == volume.metadata.name and not info.is_periodic)
        return [line.rpartition(" #")[0] for line in data.decode().splitlines()]

    def trashed_lines(self) -> set[str]:
        entries = (data for volumes in self._volumes.values() for _, data in volumes.trash.kept.values())
        return {line for data in entries for line in data.decode().splitlines()}

    async def _list_on_master(
        self, view: object, sessions: object, repository: Repository, work: Path, read: object
    ) -> list[BackupRecord]:
        await trio.lowlevel.checkpoint()
        return [record for record, _ in self.backups.get(repository.path, ())]

    def _append(self, source: str, text: bytes) -> None:
        self.writes.append(line := f"{text.decode().strip()} #{len(self.writes)}")
        node, volume = Path(source).parts[-2:]
        self._volumes[node].data[volume] += f"{line}\n".encode()

    @asynccontextmanager
    async def _open_restic(self, repository: Repository, work_directory: Path) -> AsyncIterator[_Restic]:
        yield _Restic(self.backups[repository.path], self._volumes[work_directory.parent.name], self._world.clock)
