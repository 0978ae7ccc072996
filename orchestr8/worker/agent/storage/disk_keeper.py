"""The upkeep of this node's ``disk`` volumes: periodic snapshots, free space, and reports of outdated layouts.

A volume that runs low on space first loses its oldest automatic snapshots, and is then compacted. The other order would
free nothing, because a snapshot holds the overwritten data too. A volume that is about to grow keeps its snapshots.
All volumes get their periodic snapshots at the same tick, so that an application's files and database agree closely.
A resting volume needs one more periodic snapshot, and then only the hourly expiry of old data.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from pathlib import Path

import trio

from orchestr8.api.core.events import EventSubject, PurgedData
from orchestr8.api.meta import ObjectReference
from orchestr8.api.storage import growth
from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.layout import CURRENT_LAYOUT, OUTDATED_LAYOUT, layout_of, outdated_layout_nodes
from orchestr8.api.storage.volume import BUSY, RESTORE_POINT_DELETED, PersistentVolume
from orchestr8.error_boundary import raising
from orchestr8.limits import PERIODIC_SNAPSHOT_SECONDS
from orchestr8.logs import get_logger
from orchestr8.rpc.methods.nodes import VolumeDirectoryReport
from orchestr8.rpc.methods.volumes import SnapshotReference, TrimmedSnapshot
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks.uploaded_wal import find_snapshots_of_backlog

_RESYNC_SECONDS, _REST_SECONDS = 5.0, 3_600.0
_GROWTH_SECONDS = 15.0  # a volume that has not grown by then probably cannot
_RECENT = dt.timedelta(days=1)  # a release of this age may still need to be undone


def _sizes_of(volume: PersistentVolume) -> tuple[object, ...]:
    return volume.spec.capacity, growth.read_request(volume), growth.size_limit_bytes(volume)


class DiskKeeper:
    def __init__(self, context: AgentContext) -> None:
        self._context = context
        self._disks = context.host.volumes.disks
        self._kept: set[str] = set()
        self._growth_deadlines: dict[str, tuple[int, float]] = {}  # by volume, with the size that it wants to exceed
        self._next_snapshots: dict[str, tuple[PersistentVolume, float]] = {}  # by volume, as it was last seen
        self._rests: dict[str, tuple[PersistentVolume, float]] = {}  # the same, with the end of its rest

    async def run(self) -> None:
        """Run until cancelled. Each volume has its own task, because a compaction is long and a copy can freeze."""
        async with trio.open_nursery() as nursery:
            while True:
                rests, self._rests, now = self._rests, {}, trio.current_time()
                for volume in self._context.assignments().volumes():
                    name = volume.metadata.name
                    last, ends_at = rests.get(name, (None, 0.0))
                    if last is volume and now < ends_at and self._disks.is_resting(name):
                        self._rests[name] = volume, ends_at
                    elif name not in self._kept and layout_of(volume).fs_type:
                        if last is not None:
                            self._next_snapshots[name] = last, min(ends_at, next_tick(PERIODIC_SNAPSHOT_SECONDS))
                        self._kept.add(name)
                        nursery.start_soon(self._keep, name)
                with trio.move_on_at(next_tick(_RESYNC_SECONDS)):
                    await self._disks.wait_until_woken()

    async def _keep(self, name: str) -> None:
        """Return when the volume rests, and after a failure, so that the next resync starts again."""
        is_reported, with_known_layout = False, None
        try:
            with raising(VolumeFailed, "the upkeep of a volume", VolumeFailed, volume=name):
                while (volume := self._context.assignments().volume(name)) is not None and layout_of(volume).fs_type:
                    may_rest, is_covered = self._disks.is_resting(name), False
                    # A locked volume may be about to roll back to its oldest snapshot, or to get new data.
                    if BUSY not in volume.metadata.annotations:
                        for trimmed in () if self._awaits_growth(volume) else await self._disks.trim_automatic(name):
                            self._record_deletion(volume, trimmed)
                        if self._disks.holds_snapshots(name) and not is_reported:
                            self._report_hold(volume)
                        is_reported = self._disks.holds_snapshots(name)
                        if volume is not with_known_layout:  # only new data has another layout
                            is_recorded = await self._report_layout(volume)
                            with_known_layout = volume if is_recorded else None
                            may_rest = may_rest and is_recorded is not False
                        is_covered = await self._snapshot_if_due(volume)
                    else:
                        may_rest = False
                        self._next_snapshots.pop(name, None)
                    await self._disks.compact(name)
                    if may_rest and self._disks.is_resting(name):
                        ends_at = next_tick(_REST_SECONDS) if is_covered else self._next_snapshots[name][1]
                        self._rests[name] = volume, ends_at
                        return
                    await self._disks.wait_until_low_on_space(name, next_tick(_RESYNC_SECONDS) - trio.current_time())
        except VolumeFailed as error:
            get_logger().warning("failed to free space in a volume", volume=name, why=error.message)
        finally:
            self._kept.discard(name)
            self._growth_deadlines.pop(name, None)
            self._next_snapshots.pop(name, None)

    async def _snapshot_if_due(self, volume: PersistentVolume) -> bool:
        """Return whether a snapshot was due and has not failed.

        A change of the object makes one due at once, because a restore may have replaced the data. A change of its size
        does not, or the snapshots would keep every stage of a bulk load. Nor does a backup.
        """
        name = volume.metadata.name
        last, due = self._next_snapshots.get(name, (volume, 0.0))
        is_changed = last.metadata.resource_version != volume.metadata.resource_version
        is_changed = is_changed and read_backup_status(last).watch == read_backup_status(volume).watch
        if trio.current_time() < due and not (is_changed and _sizes_of(last) == _sizes_of(volume)):
            self._next_snapshots[name] = volume, due
            return False
        self._next_snapshots[name] = volume, next_tick(PERIODIC_SNAPSHOT_SECONDS)
        has_failed = False
        try:
            await self._disks.take_periodic(name)
        except VolumeFailed as error:
            has_failed = True
            regarding = EventSubject("PersistentVolume", name, uid=volume.metadata.uid)
            self._context.outbox.event(regarding, "Warning", "SnapshotFailed", f"No periodic snapshot: {error.message}")
        await self._release_uploaded_wal(volume)
        return not has_failed

    async def _release_uploaded_wal(self, volume: PersistentVolume) -> None:
        """Only the masters' record shows that a volume has an archive, because any pod can create its files."""
        name, archive = volume.metadata.name, read_backup_status(volume).archive
        if archive is None or archive.error or not archive.ranges or self._disks.holds_snapshots(name):
            return
        with contextlib.suppress(OSError, VolumeFailed):  # only the primary of a replicated volume has the snapshots
            files = Path(await self._context.host.volumes.ensure_directory(name, make=False))
            for each in await trio.to_thread.run_sync(find_snapshots_of_backlog, files, archive.ranges[-1][0]):
                await self._disks.delete_snapshot(SnapshotReference(volume=name, id=each))

    def _awaits_growth(self, volume: PersistentVolume) -> bool:
        """Return whether the volume has just asked for more space, which a fast migration may need before it comes."""
        name, size_bytes, request = volume.metadata.name, layout_of(volume).size_bytes, growth.read_request(volume)
        if request is None or request.size_bytes <= size_bytes:
            self._growth_deadlines.pop(name, None)
            return False
        if name not in self._growth_deadlines or self._growth_deadlines[name][0] != size_bytes:
            self._growth_deadlines[name] = size_bytes, trio.current_time() + _GROWTH_SECONDS
        return trio.current_time() < self._growth_deadlines[name][1]

    async def _report_layout(self, volume: PersistentVolume) -> bool | None:
        """Return whether the masters have recorded the layout, or None if it is unknown until the volume is mounted."""
        meta = volume.metadata
        is_outdated = await self._disks.has_outdated_layout(meta.name)
        is_recorded = self._context.settings.node_name in outdated_layout_nodes(volume)
        if is_outdated is None:
            return None
        if is_outdated != is_recorded:
            what = OUTDATED_LAYOUT if is_outdated else CURRENT_LAYOUT
            self._context.outbox.volume(VolumeDirectoryReport(meta.name, meta.uid, what))
        return is_outdated == is_recorded

    def _report_hold(self, volume: PersistentVolume) -> None:
        regarding = EventSubject("PersistentVolume", volume.metadata.name, uid=volume.metadata.uid)
        message = (
            "New files are filling the volume. It keeps its recent snapshots for now, even if writes fail. Within an "
            "hour, delete those files, roll back, or raise the claim's storage request"
        )
        self._context.outbox.event(regarding, "Warning", "SnapshotsHeld", message)

    def _record_deletion(self, volume: PersistentVolume, trimmed: TrimmedSnapshot) -> None:
        meta = volume.metadata
        regarding = EventSubject("PersistentVolume", meta.name, uid=meta.uid)
        claim = volume.spec.claim_ref or ObjectReference()
        data = PurgedData("snapshot", trimmed.snapshot.id, claim.namespace or "", claim.name or "")
        workload, taken_at = trimmed.snapshot.note.get("workload"), trimmed.snapshot.created_at
        if trimmed.for_space and workload and dt.datetime.now(dt.UTC) - taken_at < _RECENT:
            lost = f"restore point {trimmed.snapshot.id}, from before {workload} changed at {taken_at:%H:%M} UTC"
            self._context.outbox.event(regarding, "Warning", RESTORE_POINT_DELETED, f"Deleted {lost}", data)
            return
        kind, reason = "Normal", "the volume has too many"
        if trimmed.for_space:
            kind, reason = (
                "Warning",
                "the volume is nearly full, so `rollback --with-data` cannot return to it. Raise the claim's storage "
                "request to keep snapshots longer",
            )
        message = f"Deleted the automatic snapshot of {taken_at:%Y-%m-%d %H:%M} UTC because {reason}"
        self._context.outbox.event(regarding, kind, "SnapshotDeleted", message, data)
