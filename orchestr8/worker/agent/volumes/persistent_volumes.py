"""Cleans up this node's PersistentVolume directories, and transfers their data for the masters.

``volume_directory_tasks`` decides which directories to remove: those of deleted volumes, and the sources of completed
moves. It also reports existing directories until the assignments reflect them, so that a lost directory is never
mistaken for a new volume.

Masters access the data through these streams:

    volume.usage   {}       the node responds once with {name: bytes} for all of its volumes
    volume.read    {name}   the node sends the archive in chunks
    volume.write   {name}   the master sends chunks, then {end: true}; the node responds with {bytes} when done
    volume.remove  {name}   the node removes the directory of an incomplete move and responds with {}

The caller must ensure that no pod uses the volume. If a pod on this node does, a write or removal fails and names the
pod.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import Any

import msgspec
import trio

from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.errors import BadRequest, Conflict
from orchestr8.logs import get_logger
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost
from orchestr8.worker.agent.outbox import VolumeReport

_RESYNC_SECONDS = 30.0
_NAMES_MAX = 1_000


class VolumeDirectoryTasks(msgspec.Struct, frozen=True, kw_only=True):
    """Pending work on volume directories: those to ``remove``, and completed changes to ``report`` to the masters."""

    remove: tuple[VolumeReport, ...] = ()
    report: tuple[VolumeReport, ...] = ()


def volume_directory_tasks(
    volumes: Iterable[PersistentVolume], directories: Collection[str], node: str, hostname: str
) -> VolumeDirectoryTasks:
    """Compare the volumes known to this node with the directories on its disk, and return the pending work."""
    remove: list[VolumeReport] = []
    unreported: list[VolumeReport] = []
    for volume in volumes:
        meta = volume.metadata
        is_here = storage.node_of(volume) == hostname
        if meta.annotations.get(storage.LEFT_ON) == node and not is_here:
            remove.append(VolumeReport(meta.name, meta.uid, "left"))
        elif not storage.is_locally_provisioned(volume) or not is_here:
            continue
        elif meta.deletion_timestamp is not None and meta.finalizers == (storage.NODE_FINALIZER,):
            remove.append(VolumeReport(meta.name, meta.uid, "removed"))
        elif meta.name in directories and storage.DIRECTORY_CREATED not in meta.annotations:
            unreported.append(VolumeReport(meta.name, meta.uid, "made"))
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
            assignments = self._context.assignments()
            if not assignments.volumes():
                continue
            name = self._context.settings.node_name
            own = assignments.node(name)
            hostname = own.metadata.labels.get(HOSTNAME_LABEL, name) if own is not None else name
            directories = await self._context.host.volumes.directories()
            tasks = volume_directory_tasks(assignments.volumes(), directories, name, hostname)
            for report in tasks.report:
                self._context.outbox.volume(report)
            for report in tasks.remove:
                await self._remove(report)

    async def _remove(self, report: VolumeReport) -> None:
        try:
            await self._context.host.volumes.remove(report.name)
        except VolumeFailed as error:
            get_logger().error("failed to remove a volume directory", volume=report.name, why=error.message)
            regarding = {"kind": "PersistentVolume", "name": report.name, "uid": report.uid, "apiVersion": "v1"}
            self._context.outbox.event(regarding, "Warning", "VolumeFailedDelete", error.message)
            return
        get_logger().info("removed a volume directory", volume=report.name, why=report.what)
        self._context.outbox.volume(report)


class VolumeParams(msgspec.Struct, frozen=True):
    name: str


class VolumeTransferService:
    """Serves the volume data streams."""

    def __init__(self, volumes: VolumeHost, assignments: Callable[[], Assignments]) -> None:
        self._volumes = volumes
        self._assignments = assignments
        self.service = RpcService(
            {},
            {
                "volume.usage": self._usage,
                "volume.read": self._read,
                "volume.write": self._write,
                "volume.remove": self._remove,
            },
            roles=(MASTERS,),
        )

    async def _usage(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        names = sorted(await self._volumes.directories())[:_NAMES_MAX]
        await stream.send({name: await self._volumes.directory_bytes(name) for name in names})

    async def _read(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        name = msgspec.convert(params, VolumeParams).name
        try:
            async with self._volumes.read(name) as chunks:
                async for chunk in chunks:
                    await stream.send(chunk)
        except VolumeFailed as error:
            raise BadRequest(error.message) from error

    async def _write(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        name = msgspec.convert(params, VolumeParams).name
        self._check_unused(name)
        try:
            async with self._volumes.write(name) as receiver:
                async for message in stream:
                    if not isinstance(message, bytes):
                        break
                    await receiver.send(message)
                else:
                    raise BadRequest("the upload is incomplete; the volume was not changed")
                self._check_unused(name)
                length_bytes = await receiver.finish()
        except VolumeFailed as error:
            raise BadRequest(error.message) from error
        await stream.send({"bytes": length_bytes})

    async def _remove(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        name = msgspec.convert(params, VolumeParams).name
        self._check_unused(name)
        try:
            await self._volumes.remove(name)
        except VolumeFailed as error:
            raise BadRequest(error.message) from error
        await stream.send({})

    def _check_unused(self, name: str) -> None:
        """Raise Conflict if, according to the assignments, an unfinished pod on this node uses the volume."""
        assignments = self._assignments()
        volume = assignments.volume(name)
        claim = volume.spec.claim_ref if volume is not None else None
        if claim is None:
            return
        for pod in assignments.pods().values():
            is_irrelevant = pod.metadata.namespace != claim.namespace or pod.has_finished
            if not is_irrelevant and uses_claim(pod, claim.name or ""):
                raise Conflict(f"pod {pod.metadata.name} on this node is using the volume: stop it first")
