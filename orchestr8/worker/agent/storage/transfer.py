"""Transfers the data of this node's volumes for the masters.

If a pod on this node still uses a volume whose data is to be replaced, the stream fails and names the pod.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

import trio
from msgspec.structs import replace

from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.file_notes import ArchiveNotes
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_entry import MOVED, REPLACED, TrashOrigin, origin_of
from orchestr8.errors import BadRequest, Conflict
from orchestr8.rpc.methods import Params, ReplyStream, Response, RpcStream, TypedStream
from orchestr8.rpc.methods import volumes as volume_rpc
from orchestr8.rpc.service import RpcBinding, RpcService
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost
from orchestr8.worker.agent.storage.usage_meter import UsageMeter

_CATCH_UP_SECONDS, _POLL_SECONDS = 10.0, 0.1


@contextlib.contextmanager
def reporting_failures() -> Iterator[None]:
    """Convert VolumeFailed, which only workers know, to an error that a master can pass on."""
    try:
        yield
    except VolumeFailed as error:
        raise BadRequest(error.message) from error


def bind_volume_request(
    method: RpcStream[Params, None, Response], handle: Callable[[Params], Awaitable[Response]]
) -> RpcBinding:
    """Serve a stream with one response, and report a VolumeFailed to the master."""

    async def answer(params: Params) -> Response:
        with reporting_failures():
            return await handle(params)

    return method.answered_by(answer)


class VolumeReplacer:
    """The checks and steps that all streams which replace a volume's data share."""

    def __init__(self, volumes: VolumeHost, assignments: Callable[[], Assignments], node: str) -> None:
        self._volumes = volumes
        self._assignments = assignments
        self._node = node

    @contextlib.asynccontextmanager
    async def replacing(
        self, request: volume_rpc.ReplaceRequest, confirm: Callable[[], Awaitable[None]]
    ) -> AsyncIterator[str]:
        """Yield an empty directory to fill while the volume's pods keep running, then make it the volume's data.

        After the block, ``confirm`` waits until the master has stopped the pods. If anything fails before that, the
        volume is unchanged.
        """
        with reporting_failures():
            async with (
                self._volumes.opened(request.layout.export, request.name) as volumes,
                volumes.stage(request.name, request.layout) as staging,
            ):
                yield staging.path
                await confirm()
                if not request.data_is_missing:
                    await self.wait_until_replaceable(request.name)
                await staging.publish(self.origin(request))

    def origin(self, request: volume_rpc.ReplaceRequest, reason: str = REPLACED) -> TrashOrigin:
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
        self._meter = UsageMeter(volumes)
        self.service = RpcService(
            volume_rpc.VOLUME_SPACE.streamed_by(self._report_space),
            bind_volume_request(volume_rpc.VOLUME_USAGE, self._usage),
            bind_volume_request(volume_rpc.VOLUME_CREATE, self._create),
            bind_volume_request(volume_rpc.VOLUME_CHECK_EXPORT, self._check_export),
            volume_rpc.VOLUME_READ.streamed_by(self._read),
            volume_rpc.VOLUME_WRITE.streamed_by(self._write),
            bind_volume_request(volume_rpc.VOLUME_UNDELETE, self._undelete),
            bind_volume_request(volume_rpc.VOLUME_REMOVE, self._remove),
        )

    async def _report_space(self, request: volume_rpc.SpaceQuery, stream: ReplyStream[volume_rpc.SpaceReport]) -> None:
        with reporting_failures():
            report = await self._meter.measure(request.export)
        volumes, size = list(report.volumes.items()), volume_rpc.USAGE_PAGE_NAMES
        count = max(len(volumes), len(report.trash), 1)
        for start in range(0, count, size):
            page = slice(start, start + size)
            await stream.send(
                replace(report, volumes=dict(volumes[page]), trash=report.trash[page], more=page.stop < count)
            )

    async def _usage(self, request: volume_rpc.UsageRequest) -> dict[str, int]:
        async with self._volumes.opened(request.export) as volumes:
            names = sorted(name for name in await volumes.directories() if name > request.after)
            return {name: await volumes.directory_bytes(name) for name in names[: volume_rpc.USAGE_PAGE_NAMES]}

    async def _create(self, request: volume_rpc.ReplaceRequest) -> None:
        async with self._opened(request) as volumes:
            await volumes.ensure_directory(request.name, make=True)

    async def _check_export(self, params: NfsExport) -> volume_rpc.ExportAccess:
        return volume_rpc.ExportAccess(await self._volumes.check_export(params))

    def _opened(self, request: volume_rpc.ReplaceRequest) -> contextlib.AbstractAsyncContextManager[VolumeHost]:
        return self._volumes.opened(request.layout.export, request.name)

    async def _read(self, request: volume_rpc.ReadRequest, stream: ReplyStream[bytes | ArchiveNotes]) -> None:
        notes: list[ArchiveNotes] = []
        with reporting_failures():
            async with (
                self._volumes.opened(request.layout.export) as volumes,
                volumes.read(request.name, notes.append, request.version) as chunks,
            ):
                async for chunk in chunks:
                    await stream.send(chunk)
        if request.with_notes:
            await stream.send(notes[0])

    async def _write(
        self,
        request: volume_rpc.ReplaceRequest,
        stream: TypedStream[volume_rpc.WriteResult, bytes | volume_rpc.UploadEnd],
    ) -> None:
        with reporting_failures():
            async with self._opened(request) as volumes, volumes.write(request.name, request.layout) as receiver:
                async for message in stream:
                    if isinstance(message, volume_rpc.UploadEnd):
                        break
                    await receiver.send(message)
                else:
                    raise BadRequest("the upload is incomplete; the volume was not changed")
                await self._replacer.wait_until_replaceable(request.name)
                result = await receiver.finish(self._replacer.origin(request))
        await stream.send(result)

    async def _undelete(self, request: volume_rpc.UndeleteRequest) -> None:
        async with self._opened(request) as volumes:
            # The pods of a reverted claim may already be on this node, where they wait for this very data.
            if request.name in await volumes.directories():
                await self._replacer.wait_until_replaceable(request.name)
            await volumes.undelete(request.name, request.entry, self._replacer.origin(request))

    async def _remove(self, request: volume_rpc.ReplaceRequest) -> None:
        await self._replacer.wait_until_replaceable(request.name)
        async with self._opened(request) as volumes:
            await volumes.remove(self._replacer.origin(request, MOVED))
