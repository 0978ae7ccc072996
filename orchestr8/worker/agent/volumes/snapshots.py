"""Serves the streams of ``api/storage/snapshot_messages.py``, and limits each volume's automatic snapshots."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import msgspec
import trio

from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import BTRFS, layout_of
from orchestr8.api.storage.snapshot_messages import (
    CloneRequest,
    GrowRequest,
    SnapshotQuery,
    SnapshotReference,
    SnapshotRequest,
)
from orchestr8.error_boundary import raising
from orchestr8.logs import get_logger
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, volume_failures
from orchestr8.worker.agent.volumes.changes import ChangeSummary, summarize_changes
from orchestr8.worker.agent.volumes.transfer import VolumeReplacer, reporting_failures

T = TypeVar("T")
_TRIM_SECONDS = 5.0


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
        """Delete automatic snapshots that are too many or that fill their volume, until cancelled."""
        while True:
            await trio.sleep(_TRIM_SECONDS)
            for volume in list(self._context.assignments().volumes()):
                # A locked volume may be about to roll back to its oldest snapshot.
                if layout_of(volume).fs_type == BTRFS and storage.BUSY not in volume.metadata.annotations:
                    await self._trim(volume)

    async def _trim(self, volume: storage.PersistentVolume) -> None:
        name = volume.metadata.name
        try:
            with raising(VolumeFailed, "snapshot cleanup", VolumeFailed, volume=name):
                deleted = await self._disks.trim_automatic(name)
        except VolumeFailed as error:
            get_logger().warning("failed to delete automatic snapshots", volume=name, why=error.message)
            return
        regarding = {"kind": "PersistentVolume", "name": name, "uid": volume.metadata.uid, "apiVersion": "v1"}
        for snapshot in deleted:
            message = f"Deleted the automatic snapshot of {snapshot.created_at:%Y-%m-%d %H:%M} UTC to make room"
            self._context.outbox.event(regarding, "Normal", "SnapshotDeleted", message)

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
