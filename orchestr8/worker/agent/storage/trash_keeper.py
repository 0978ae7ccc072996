"""Expires and evicts the entries of this node's trash, and serves it to the masters.

An entry ages only by the monotonic time during which a worker runs. A wrong or jumping wall clock therefore never
expires data, and neither does a node's return after a long outage.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable, Iterable

import msgspec
import trio

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.core.events import DATA_PURGED, EventSubject
from orchestr8.api.machinery import durations
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_entry import TrashEntry, purged_entry
from orchestr8.api.storage.trash_messages import (
    TRASH_CHECK_SECONDS,
    TRASH_PAGE_ITEMS,
    TrashItem,
    TrashListRequest,
    TrashListResponse,
    TrashPurgeRequest,
)
from orchestr8.error_boundary import raising
from orchestr8.errors import NotFound
from orchestr8.logs import get_logger
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.methods.volumes import TRASH_EXPIRE, TRASH_LIST, TRASH_PURGE
from orchestr8.rpc.service import RpcService
from orchestr8.worker.agent.host.volumes.base import TrashContents, VolumeFailed, VolumeHost
from orchestr8.worker.agent.outbox import Outbox
from orchestr8.worker.agent.storage.transfer import reporting_failures
from orchestr8.worker.agent.storage.trash_choice import choose_only_copy, has_moved, is_backed_up

DEFAULT_RETENTION_SECONDS = 7 * 86_400.0


class TrashKeeper:
    def __init__(self, volumes: VolumeHost, node: str, outbox: Outbox, settings: Callable[[], NodeSettings]) -> None:
        self._volumes = volumes
        self._trash = volumes.trash
        self._node = node
        self._outbox = outbox
        self._settings = settings
        self._contents: dict[str, TrashContents] = {}
        self.service = RpcService(
            TRASH_LIST.streamed_by(self._list),
            TRASH_PURGE.answered_by(self._purge),
            TRASH_EXPIRE.answered_by(self._expire_export),
        )

    async def run(self) -> None:
        """Age and expire the entries until cancelled. An entry ages only for intervals that it has spent here fully."""
        present: set[str] = set()
        while True:
            try:
                present = await self._expire(present)
            except VolumeFailed as error:
                get_logger().error("failed to read the volume trash", why=error.message)
            await trio.sleep(TRASH_CHECK_SECONDS)

    async def find_redundant(self, directory: str) -> TrashEntry | None:
        """Return the oldest entry whose data also exists in full elsewhere.

        ``directory`` is on the file system that is full, or "" for the node's own. Entries elsewhere are left alone.
        """
        for entry in await self._evictable(directory):
            origin = entry.origin
            if has_moved(origin) or (origin.backups is not None and is_backed_up(origin, await self._measure(entry))):
                return entry
        return None

    async def find_only_copy(self, directory: str, missing: int, *, counts_inodes: bool) -> TrashEntry | None:
        """Return the next entry that must go to free the ``missing`` bytes or inodes, if the trash holds that many."""
        measured = [(each, await self._measure(each)) for each in await self._evictable(directory)]
        return choose_only_copy(measured, missing, counts_inodes=counts_inodes)

    async def evict(self, entry: TrashEntry) -> bool:
        return await self._delete(entry, is_evicted=True)

    async def _evictable(self, directory: str) -> list[TrashEntry]:
        """Return the entries on the directory's file system that are not pinned, oldest first."""
        try:
            items = await self._items(await self._trash.entries())
            unpinned = [each.entry for each in items if not each.is_pinned]
            self._contents = {each.id: self._contents[each.id] for each in unpinned if each.id in self._contents}
            return [each for each in unpinned if await self._trash.occupies(each.id, directory)]
        except VolumeFailed as error:
            get_logger().error("failed to read the volume trash", why=error.message)
            return []

    async def _measure(self, entry: TrashEntry) -> TrashContents:
        """An entry never changes, so it is read once. One that cannot be read is not known to be worth deleting."""
        if entry.id not in self._contents:
            try:
                self._contents[entry.id] = await self._trash.contents(entry.id)
            except VolumeFailed as error:
                get_logger().error("failed to measure a trash entry", entry=entry.id, why=error.message)
                return TrashContents(size_bytes=0, inodes=0, changed_at=None)
        return self._contents[entry.id]

    async def _expire(self, present: set[str]) -> set[str]:
        items = await self._items(await self._trash.entries())
        for item in items:
            if item.entry.id not in present:
                continue
            if item.remaining_seconds <= TRASH_CHECK_SECONDS and not item.is_pinned:
                await self._delete(item.entry, is_evicted=False)
            else:
                await self._trash.add_age(item.entry.id, TRASH_CHECK_SECONDS)
        return {item.entry.id for item in items}

    async def _items(self, entries: Iterable[TrashEntry]) -> list[TrashItem]:
        """Return the state of the entries, oldest first."""
        setting = self._settings().volume_trash_retention
        retention = DEFAULT_RETENTION_SECONDS if setting is None else durations.parse_seconds(setting)
        items = [
            TrashItem(
                node=self._node,
                entry=entry,
                remaining_seconds=retention - await self._trash.age_seconds(entry.id),
                is_pinned=await self._trash.is_pinned(entry.id),
            )
            for entry in entries
        ]
        return sorted(items, key=lambda item: (item.remaining_seconds, item.entry.trashed_at))

    async def _delete(self, entry: TrashEntry, *, is_evicted: bool) -> bool:
        try:
            with raising(VolumeFailed, "the deletion of a trash entry", VolumeFailed, entry=entry.id):
                await self._trash.purge(entry.id)
        except VolumeFailed as error:
            get_logger().error("failed to delete a trash entry", entry=entry.id, why=error.message)
            return False
        get_logger().info("deleted a trash entry", entry=entry.id, volume=entry.origin.volume)
        node, data = EventSubject("Node", self._node, uid=self._node), purged_entry(entry.id, entry.origin)
        if is_evicted:
            self._outbox.event(node, "Warning", "VolumeTrashEvicted", _eviction_message(entry), data)
        else:
            self._outbox.event(
                node, "Normal", DATA_PURGED, f"Permanently deleted {data.describe()}, which had expired", data
            )
        return True

    async def _list(self, request: TrashListRequest, stream: ReplyStream[TrashListResponse]) -> None:
        async with self._keeper_of(request.export) as keeper:
            entries = [each for each in await keeper._trash.entries() if request.selects(each)]
            for end in range(len(entries), 0, -TRASH_PAGE_ITEMS) or (0,):
                items = await keeper._items(entries[max(end - TRASH_PAGE_ITEMS, 0) : end])
                if request.measure:
                    items = [
                        msgspec.structs.replace(item, size_bytes=await keeper._trash.size_bytes(item.entry.id))
                        for item in items
                    ]
                await stream.send(TrashListResponse(items=tuple(items), more=end > TRASH_PAGE_ITEMS))

    async def _purge(self, request: TrashPurgeRequest) -> None:
        async with self._keeper_of(request.export) as keeper:
            if all(each.id != request.entry for each in await keeper._trash.entries()):
                place = request.export.address if request.export else f"node {self._node}"
                raise NotFound(f"the trash of {place} has no such entry: see `orchestr8 volume list --deleted`")
            await keeper._trash.purge(request.entry)
        get_logger().info("purged a trash entry", entry=request.entry)

    async def _expire_export(self, params: TrashListRequest) -> None:
        """Age the entries that an earlier pass has seen, and delete the expired ones.

        Each pass may run on a different node, so a new entry is marked as seen on the export, with an age of 1 s.
        """
        async with self._keeper_of(params.export) as keeper:
            trash = keeper._trash
            seen = {each.id for each in await trash.entries() if await trash.age_seconds(each.id)}
            for entry_id in await keeper._expire(seen) - seen:
                await trash.add_age(entry_id, 1)

    @contextlib.asynccontextmanager
    async def _keeper_of(self, export: NfsExport | None) -> AsyncIterator[TrashKeeper]:
        with reporting_failures():
            async with self._volumes.opened(export) as volumes:
                yield TrashKeeper(volumes, self._node, self._outbox, self._settings)


def _eviction_message(entry: TrashEntry) -> str:
    origin = entry.origin
    owner = f"claim {origin.namespace}/{origin.claim}" if origin.claim else f"volume {origin.volume}"
    backup = "it had no backup"
    if origin.last_backup_at is not None:
        backup = f"its last backup is from {origin.last_backup_at.isoformat(timespec='minutes')}{origin.backup_doubt}"
    return f"The disk is low on space, so the {origin.reason} data of {owner} was removed from the trash; {backup}"
