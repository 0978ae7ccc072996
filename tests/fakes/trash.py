"""The in-memory trash of the fake volumes."""

from __future__ import annotations

import datetime as dt
import itertools

import trio

from orchestr8.api.storage.trash_entry import TrashEntry, TrashOrigin
from orchestr8.worker.agent.host.volumes.base import TrashContents, VolumeFailed


class FakeTrash:
    def __init__(self) -> None:
        self.kept: dict[str, tuple[TrashEntry, bytes]] = {}
        self.ages: dict[str, float] = {}
        self.pinned: set[str] = set()
        self.measured: dict[str, TrashContents] = {}
        self.now = dt.datetime(2030, 1, 1, tzinfo=dt.UTC)
        self.numbers = itertools.count(1)

    def add(self, data: bytes, origin: TrashOrigin) -> None:
        entry = TrashEntry(id=f"trash-{next(self.numbers):08x}", origin=origin, trashed_at=self.now)
        self.kept[entry.id] = entry, data

    def take(self, entry_id: str) -> bytes:
        if entry_id not in self.kept:
            raise VolumeFailed(f"{entry_id!r} is not in this node's trash")
        return self.kept.pop(entry_id)[1]

    async def entries(self) -> list[TrashEntry]:
        await trio.lowlevel.checkpoint()
        return [entry for entry, _ in self.kept.values()]

    async def purge(self, entry_id: str) -> None:
        await trio.lowlevel.checkpoint()
        self.take(entry_id)

    async def age_seconds(self, entry_id: str) -> float:
        return self.ages.get(entry_id, 0)

    async def add_age(self, entry_id: str, seconds: float) -> None:
        self.ages[entry_id] = self.ages.get(entry_id, 0) + seconds

    async def is_pinned(self, entry_id: str) -> bool:
        return entry_id in self.pinned

    async def size_bytes(self, entry_id: str) -> int:
        return len(self.kept[entry_id][1])

    async def contents(self, entry_id: str) -> TrashContents:
        entry, data = self.kept[entry_id]
        return self.measured.get(entry_id) or TrashContents(size_bytes=len(data), inodes=1, changed_at=entry.trashed_at)

    async def occupies(self, entry_id: str, directory: str) -> bool:
        return directory != "/elsewhere"
