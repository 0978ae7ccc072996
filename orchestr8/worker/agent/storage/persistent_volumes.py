"""Cleans up this node's PersistentVolume directories.

``volume_directory_tasks`` decides which directories go to the trash: those of deleted volumes, and the copies that a
move or restore has left behind. It also reports existing directories until the assignments reflect them, so that a lost
directory is never mistaken for a new volume.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec
import trio

from orchestr8.api.core.events import EventSubject
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.replication import read_replication
from orchestr8.api.storage.trash_entry import DELETED, MOVED, origin_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.error_boundary import raising
from orchestr8.logs import get_logger
from orchestr8.rpc.methods.nodes import VolumeDirectoryReport
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed

_RESYNC_SECONDS = 30.0


class VolumeDirectoryTasks(msgspec.Struct, frozen=True, kw_only=True):
    """Pending work on volume directories: those to ``remove``, and completed changes to ``report`` to the masters."""

    remove: tuple[VolumeDirectoryReport, ...] = ()
    report: tuple[VolumeDirectoryReport, ...] = ()


def volume_directory_tasks(
    volumes: Iterable[PersistentVolume], directories: Collection[str], node: str, hostname: str
) -> VolumeDirectoryTasks:
    """Compare the volumes known to this node with the directories on its disk, and return the pending work."""
    remove: list[VolumeDirectoryReport] = []
    unreported: list[VolumeDirectoryReport] = []
    for volume in volumes:
        meta = volume.metadata
        is_here = storage.node_of(volume) == hostname
        if node in storage.stale_nodes(volume) and not is_here:
            if storage.BUSY not in meta.annotations:  # otherwise the volume may be moving back to this node
                remove.append(VolumeDirectoryReport(meta.name, meta.uid, "left"))
        elif not storage.is_locally_provisioned(volume) or not is_here:
            continue
        elif meta.deletion_timestamp is not None and meta.finalizers == (storage.NODE_FINALIZER,):
            remove.append(VolumeDirectoryReport(meta.name, meta.uid, "removed"))
        elif meta.name in directories and storage.DIRECTORY_CREATED not in meta.annotations:
            unreported.append(VolumeDirectoryReport(meta.name, meta.uid, "made"))
    return VolumeDirectoryTasks(remove=tuple(remove), report=tuple(unreported))


class VolumeDirectoryCleanup:
    """Removes the directories of PersistentVolumes and reports those that exist."""

    def __init__(self, context: AgentContext) -> None:
        self._context = context
        self._woken = Wakeup()

    def changed(self) -> None:
        """Trigger a reconcile after the assignments have changed."""
        self._woken.set()

    async def run(self) -> None:
        """Reconcile the directories until cancelled."""
        while True:
            with trio.move_on_after(_RESYNC_SECONDS):
                await self._woken.wait()
            if not self._context.assignments().volumes():
                continue
            directories = await self._context.host.volumes.directories()
            tasks = self._tasks(self._context.assignments().volumes(), directories)
            for report in tasks.report:
                self._context.outbox.volume(report)
            for report in tasks.remove:
                await self._remove(report)

    def _tasks(self, volumes: Iterable[PersistentVolume], directories: Collection[str]) -> VolumeDirectoryTasks:
        assignments, name = self._context.assignments(), self._context.settings.node_name
        own = assignments.node(name)
        hostname = own.metadata.labels.get(HOSTNAME_LABEL, name) if own is not None else name
        # A restored state may call a copy outdated that has become the current one since.
        records = ((each, read_replication(each)) for each in volumes)
        verified = [each for each, record in records if record is None or record.is_verified(assignments.revision)]
        return volume_directory_tasks(verified, directories, name, hostname)

    async def _remove(self, report: VolumeDirectoryReport) -> None:
        volume = self._context.assignments().volume(report.name)
        # Earlier removals may have taken long enough for the volume to return to this node.
        if volume is None or report not in self._tasks((volume,), ()).remove:
            return
        reason = DELETED
        if report.what == "left":
            reason = storage.old_copy_reasons(volume).get(self._context.settings.node_name, MOVED)
        try:
            with raising(VolumeFailed, "the removal of a volume", VolumeFailed, volume=report.name):
                await self._context.host.volumes.remove(origin_of(volume, reason))
        except VolumeFailed as error:
            get_logger().error("failed to remove a volume directory", volume=report.name, why=error.message)
            regarding = EventSubject("PersistentVolume", report.name, uid=report.uid)
            self._context.outbox.event(regarding, "Warning", "VolumeFailedDelete", error.message)
            return
        get_logger().info("removed a volume directory", volume=report.name, why=report.what)
        self._context.outbox.volume(report)
