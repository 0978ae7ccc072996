"""Serves the streams that grow, clone and snapshot ``disk`` volumes, and runs their upkeep."""

from __future__ import annotations

from contextlib import suppress

import trio

from orchestr8.errors import Unavailable
from orchestr8.rpc.methods import Empty, TypedStream
from orchestr8.rpc.methods import volumes as volume_rpc
from orchestr8.rpc.service import RpcService
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, volume_failures
from orchestr8.worker.agent.storage.changes import summarize_changes
from orchestr8.worker.agent.storage.disk_keeper import DiskKeeper
from orchestr8.worker.agent.storage.transfer import VolumeReplacer, bind_volume_request, reporting_failures

_STEP_SECONDS = 60.0  # the volumes are locked meanwhile; a pause has its own, shorter limit


class SnapshotService:
    def __init__(self, context: AgentContext) -> None:
        self._replacer = VolumeReplacer(context.host.volumes, context.assignments, context.settings.node_name)
        self._context = context
        self._disks = context.host.volumes.disks
        self.service = RpcService(
            bind_volume_request(volume_rpc.VOLUME_GROW, self._disks.grow),
            bind_volume_request(volume_rpc.VOLUME_CLONE, self._disks.clone),
            bind_volume_request(volume_rpc.VOLUME_REBASE, self._disks.rebase),
            bind_volume_request(volume_rpc.SNAPSHOT_CREATE, self._disks.create_snapshot),
            volume_rpc.SNAPSHOT_CREATE_TOGETHER.streamed_by(self._create_together),
            bind_volume_request(volume_rpc.SNAPSHOT_LIST, self._list),
            bind_volume_request(volume_rpc.SNAPSHOT_CHANGES, self._changes),
            bind_volume_request(volume_rpc.SNAPSHOT_DELETE, self._disks.delete_snapshot),
            bind_volume_request(volume_rpc.SNAPSHOT_ROLL_BACK, self._roll_back),
        )

    async def run(self) -> None:
        """Keep space free in the node's volumes until cancelled."""
        await DiskKeeper(self._context).run()

    async def _create_together(
        self, group: volume_rpc.SnapshotGroup, stream: TypedStream[volume_rpc.GroupProgress, Empty]
    ) -> None:
        async def keep_step() -> None:
            with trio.move_on_after(_STEP_SECONDS), suppress(trio.EndOfChannel):
                await stream.send(volume_rpc.GroupProgress())
                return await stream.receive()
            raise Unavailable("the master has abandoned the restore point")

        with reporting_failures():
            await stream.send(volume_rpc.GroupProgress(await self._disks.create_together(group, keep_step)))

    async def _list(self, query: volume_rpc.SnapshotQuery) -> volume_rpc.SnapshotListing:
        if query.entry:
            return volume_rpc.SnapshotListing(await self._disks.list_trashed_snapshots(query.entry))
        return volume_rpc.SnapshotListing(await self._disks.list_snapshots(query.volume))

    async def _changes(self, snapshot: volume_rpc.SnapshotReference) -> volume_rpc.ChangeSummary:
        live_path = await self._context.host.volumes.ensure_directory(snapshot.volume, make=False)
        async with self._disks.frozen(snapshot.volume, snapshot.id) as frozen:
            with volume_failures():
                return await trio.to_thread.run_sync(summarize_changes, frozen.path, live_path)

    async def _roll_back(self, snapshot: volume_rpc.SnapshotReference) -> None:
        await self._replacer.wait_until_replaceable(snapshot.volume)
        await self._disks.roll_back(snapshot)
        with suppress(VolumeFailed):  # until the next snapshot, a rewind would choose the data that was just replaced
            await self._disks.take_periodic(snapshot.volume)
