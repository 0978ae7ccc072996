"""Serves the streams of ``api/storage/snapshot_messages.py``, and runs the upkeep of ``disk`` volumes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import msgspec
import trio

from orchestr8.api.storage.snapshot_messages import (
    CloneRequest,
    GrowRequest,
    SnapshotQuery,
    SnapshotReference,
    SnapshotRequest,
)
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import volume_failures
from orchestr8.worker.agent.volumes.changes import ChangeSummary, summarize_changes
from orchestr8.worker.agent.volumes.disk_keeper import DiskKeeper
from orchestr8.worker.agent.volumes.transfer import VolumeReplacer, reporting_failures

T = TypeVar("T")


def _stream_handler(
    request_type: type[T], handle: Callable[[T], Awaitable[object]]
) -> Callable[[RpcPeer, Any, MessageStream], Awaitable[None]]:
    async def serve(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        with reporting_failures():
            result = await handle(msgspec.convert(params, request_type))
        await stream.send({} if result is None else msgspec.to_builtins(result))

    return serve


class SnapshotService:
    def __init__(self, context: AgentContext) -> None:
        self._replacer = VolumeReplacer(context.host.volumes, context.assignments, context.settings.node_name)
        self._context = context
        self._disks = context.host.volumes.disks
        self.service = RpcService(
            {},
            {
                "volume.grow": _stream_handler(GrowRequest, self._disks.grow),
                "volume.clone": _stream_handler(CloneRequest, self._disks.clone),
                "snapshot.create": _stream_handler(SnapshotRequest, self._disks.create_snapshot),
                "snapshot.list": _stream_handler(SnapshotQuery, self._list),
                "snapshot.changes": _stream_handler(SnapshotReference, self._changes),
                "snapshot.delete": _stream_handler(SnapshotReference, self._disks.delete_snapshot),
                "snapshot.roll_back": _stream_handler(SnapshotReference, self._roll_back),
            },
            roles=(MASTERS,),
        )

    async def run(self) -> None:
        """Keep space free in the node's volumes until cancelled."""
        await DiskKeeper(self._context).run()

    async def _list(self, query: SnapshotQuery) -> dict[str, object]:
        return {"snapshots": await self._disks.list_snapshots(query.volume)}

    async def _changes(self, snapshot: SnapshotReference) -> ChangeSummary:
        live_path = await self._context.host.volumes.ensure_directory(snapshot.volume, make=False)
        async with self._disks.frozen(snapshot.volume, snapshot.id) as frozen:
            with volume_failures():
                return await trio.to_thread.run_sync(summarize_changes, frozen.path, live_path)

    async def _roll_back(self, snapshot: SnapshotReference) -> None:
        await self._replacer.wait_until_replaceable(snapshot.volume)
        await self._disks.roll_back(snapshot)
