"""Transfers the data of this node's volumes for the masters.

    volume.usage     UsageRequest     the node responds with a page of {name: bytes} of its own or the export's volumes
    volume.create    ReplaceRequest   the node creates the directory of a new volume on an export and responds with {}
    volume.read      ReadRequest      the node sends the archive in chunks, and then ArchiveNotes
    volume.write     ReplaceRequest   the master sends chunks, then {end: true}; the node responds with a WriteResult
    volume.undelete  UndeleteRequest  the node replaces the volume's data with a trash entry and responds with {}
    volume.remove    ReplaceRequest   the node moves the volume's data to the trash and responds with {}
    volume.check_export  NfsExport    the node writes to the export and responds with {hasRootAccess}

The caller must lock the volume and stop its pods before the data is replaced. If a pod on this node still uses the
volume, the stream fails and names the pod. Replaced data goes to the trash.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import msgspec
import trio

from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.transfer_messages import (
    USAGE_PAGE_NAMES,
    ArchiveNotes,
    ReadRequest,
    ReplaceRequest,
    UndeleteRequest,
    UsageRequest,
)
from orchestr8.api.storage.trash_entry import MOVED, REPLACED, TrashOrigin, origin_of
from orchestr8.errors import BadRequest, Conflict
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost

_CATCH_UP_SECONDS, _POLL_SECONDS = 10.0, 0.1


@contextlib.contextmanager
def reporting_failures() -> Iterator[None]:
    """Convert VolumeFailed, which only workers know, to an error that a master can pass on."""
    try:
        yield
    except VolumeFailed as error:
        raise BadRequest(error.message) from error


class VolumeReplacer:
    """The checks and steps that all streams which replace a volume's data share."""

    def __init__(self, volumes: VolumeHost, assignments: Callable[[], Assignments], node: str) -> None:
        self._volumes = volumes
        self._assignments = assignments
        self._node = node

    @contextlib.asynccontextmanager
    async def replacing(self, request: ReplaceRequest, stream: MessageStream) -> AsyncIterator[str]:
        """Yield an empty directory to fill while the volume's pods keep running, then make it the volume's data.

        After the block, the node sends ``{staged: true}``. The master stops the pods and sends ``{commit: true}``, and
        the node responds with ``{}``. If anything fails before that, the volume is unchanged.
        """
        with reporting_failures():
            async with (
                self._volumes.opened(request.layout.export, request.name) as volumes,
                volumes.stage(request.name, request.layout) as staging,
            ):
                yield staging.path
                await stream.send({"staged": True})
                try:
                    await stream.receive()
                except trio.EndOfChannel:
                    raise BadRequest("the master did not confirm the restore; the volume was not changed") from None
                if not request.data_is_missing:
                    await self.wait_until_replaceable(request.name)
                await staging.publish(self.origin(request))
        await stream.send({})

    def origin(self, request: ReplaceRequest, reason: str = REPLACED) -> TrashOrigin:
        if request.origin is not None:
            return request.origin
        volume = self._assignments().volume(request.name)
        return origin_of(volume, reason) if volume is not None else TrashOrigin(volume=request.name, reason=reason)

    async def wait_until_replaceable(self, name: str) -> None:
        """Wait for the assignments, which may lag behind the master, to show that the volume is free.

        Raises Conflict if they do not.
        """
        with trio.move_on_after(_CATCH_UP_SECONDS):
            while self._obstacle(name):  # noqa: ASYNC110  (assignments offer no event, and the wait is short)
                await trio.sleep(_POLL_SECONDS)
        if obstacle := self._obstacle(name):
            raise Conflict(obstacle)

    def _obstacle(self, name: str) -> str:
        assignments = self._assignments()
        volume = assignments.volume(name)
        if volume is None:
            return ""
        if self._node in storage.stale_nodes(volume) and storage.BUSY not in volume.metadata.annotations:
            return "this node has not yet put its old copy of the volume in the trash: try again"
        claim = volume.spec.claim_ref
        for pod in assignments.pods().values() if claim is not None else ():
            is_relevant = claim is not None and pod.metadata.namespace == claim.namespace and not pod.has_finished
            if claim is not None and is_relevant and uses_claim(pod, claim.name or ""):
                return f"pod {pod.metadata.name} on this node is using the volume: stop it first"
        return ""


class VolumeTransferService:
    """Serves the volume data streams."""

    def __init__(self, volumes: VolumeHost, replacer: VolumeReplacer) -> None:
        self._volumes = volumes
        self._replacer = replacer
        self.service = RpcService(
            {},
            {
                "volume.usage": self._usage,
                "volume.create": self._create,
                "volume.check_export": self._check_export,
                "volume.read": self._read,
                "volume.write": self._write,
                "volume.undelete": self._undelete,
                "volume.remove": self._remove,
            },
            roles=(MASTERS,),
        )

    async def _usage(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, UsageRequest)
        with reporting_failures():
            async with self._volumes.opened(request.export) as volumes:
                names = sorted(name for name in await volumes.directories() if name > request.after)[:USAGE_PAGE_NAMES]
                await stream.send({name: await volumes.directory_bytes(name) for name in names})

    async def _create(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, ReplaceRequest)
        with reporting_failures():
            async with self._opened(request) as volumes:
                await volumes.ensure_directory(request.name, make=True)
        await stream.send({})

    async def _check_export(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        with reporting_failures():
            await stream.send({"hasRootAccess": await self._volumes.check_export(msgspec.convert(params, NfsExport))})

    def _opened(self, request: ReplaceRequest) -> contextlib.AbstractAsyncContextManager[VolumeHost]:
        return self._volumes.opened(request.layout.export, request.name)

    async def _read(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, ReadRequest)
        notes: list[ArchiveNotes] = []
        with reporting_failures():
            async with (
                self._volumes.opened(request.layout.export) as volumes,
                volumes.read(request.name, notes.append) as chunks,
            ):
                async for chunk in chunks:
                    await stream.send(chunk)
        if request.with_notes:
            await stream.send(msgspec.to_builtins(notes[0]))

    async def _write(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, ReplaceRequest)
        with reporting_failures():
            async with self._opened(request) as volumes, volumes.write(request.name, request.layout) as receiver:
                async for message in stream:
                    if not isinstance(message, bytes):
                        break
                    await receiver.send(message)
                else:
                    raise BadRequest("the upload is incomplete; the volume was not changed")
                await self._replacer.wait_until_replaceable(request.name)
                result = await receiver.finish(self._replacer.origin(request))
        await stream.send(msgspec.to_builtins(result))

    async def _undelete(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, UndeleteRequest)
        with reporting_failures():
            async with self._opened(request) as volumes:
                # The pods of a reverted claim may already be on this node, where they wait for this very data.
                if request.name in await volumes.directories():
                    await self._replacer.wait_until_replaceable(request.name)
                await volumes.undelete(request.name, request.entry, self._replacer.origin(request))
        await stream.send({})

    async def _remove(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, ReplaceRequest)
        await self._replacer.wait_until_replaceable(request.name)
        with reporting_failures():
            async with self._opened(request) as volumes:
                await volumes.remove(self._replacer.origin(request, MOVED))
        await stream.send({})
