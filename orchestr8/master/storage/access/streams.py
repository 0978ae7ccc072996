"""Requests to a node's volume streams, which report progress and then a result."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

import trio

from orchestr8 import limits
from orchestr8.api.storage.nas import NfsExport
from orchestr8.backup.restic.messages import ResticProgress, ResticResponse
from orchestr8.errors import NotFound, Unavailable
from orchestr8.rpc.methods import Params, Received, Response, RpcStream, Sent, StreamOpener, TypedStream
from orchestr8.rpc.methods.volumes import (
    USAGE_PAGE_NAMES,
    VOLUME_CLONE,
    VOLUME_SPACE,
    VOLUME_USAGE,
    SpaceQuery,
    SpaceReport,
    TrashSpace,
    UsageRequest,
    VolumeSpaceUse,
)

_Message = TypeVar("_Message", bound=ResticProgress)
ReportProgress = Callable[[int, int], Awaitable[None]]  # bytes done, and the total or 0 if it is unknown
_SILENT_SECONDS = 600.0
_USAGE_PAGES_MAX = 100


async def ignore_progress(done_bytes: int, total_bytes: int) -> None:
    await trio.lowlevel.checkpoint()


async def call_node(
    sessions: StreamOpener, node: str, method: RpcStream[Params, None, Received], request: Params
) -> Received:
    """Open a stream and return its only message. Raises the node's error, or Unavailable."""
    async with method.open_on(sessions, node, request) as stream:
        # A clone is silent until it has copied everything.
        return await receive_response(
            stream, node, limits.VOLUME_COPY_SECONDS if method is VOLUME_CLONE else _SILENT_SECONDS
        )


async def call_restic(
    sessions: StreamOpener,
    node: str,
    method: RpcStream[Params, None, ResticResponse[Response]],
    request: Params,
    report: ReportProgress = ignore_progress,
) -> Response:
    """Open a backup stream and return its result. Raises the node's error, or Unavailable."""
    async with method.open_on(sessions, node, request) as stream:
        result = (await receive_after_progress(stream, node, report)).result
    if result is None:
        raise Unavailable(f"node {node} sent no result for {method.name}")
    return result


async def read_usage(sessions: StreamOpener, node: str, export: NfsExport | None = None) -> dict[str, int]:
    """Return the bytes of every volume on the node or the export. Raises rather than return an incomplete list."""
    used: dict[str, int] = {}
    for _ in range(_USAGE_PAGES_MAX):
        after = max(used, default="")
        page = await call_node(sessions, node, VOLUME_USAGE, UsageRequest(export, after))
        used.update(page)
        if len(page) < USAGE_PAGE_NAMES:
            return used
        if max(page) <= after:  # each repetition of the page would make the node walk the same files again
            break
    raise Unavailable(f"node {node} reports more than {len(used)} volumes")


async def read_space(sessions: StreamOpener, node: str, export: NfsExport | None = None) -> SpaceReport:
    """Return the use of the node's disk or the export. A worker of 0.3.0 reports only the sizes of the files."""
    volumes, trash = dict[str, VolumeSpaceUse](), list[TrashSpace]()
    try:
        async with VOLUME_SPACE.open_on(sessions, node, SpaceQuery(export)) as stream:
            for _ in range(_USAGE_PAGES_MAX):
                page = await receive_response(stream, node)
                volumes.update(page.volumes)
                trash += page.trash
                if not page.more:
                    return SpaceReport(volumes=volumes, trash=trash, free_bytes=page.free_bytes)
    except NotFound:
        used = await read_usage(sessions, node, export)
        return SpaceReport(volumes={name: VolumeSpaceUse(file_bytes) for name, file_bytes in used.items()})
    raise Unavailable(f"node {node} reports more than {len(volumes)} volumes and {len(trash)} trash entries")


async def has_volume_data(sessions: StreamOpener, node: str, volume_name: str) -> bool:
    """Ask a node whether its disk has the volume. Raises the node's error, or Unavailable."""
    return volume_name in await read_usage(sessions, node)


async def receive_response(
    stream: TypedStream[Sent, Received], node: str, seconds: float = _SILENT_SECONDS
) -> Received:
    """Return the next message. Raises the node's error, or Unavailable."""
    try:
        with trio.fail_after(seconds):
            return await stream.receive()
    except trio.EndOfChannel as error:
        raise Unavailable(f"node {node} closed the stream without a response") from error
    except trio.TooSlowError as error:
        raise Unavailable(f"node {node} has not responded for {seconds:.0f} s") from error


async def receive_after_progress(
    stream: TypedStream[Sent, _Message], node: str, report: ReportProgress = ignore_progress
) -> _Message:
    """Report the node's progress, and return its next other message."""
    while (message := await receive_response(stream, node)).total is not None:
        await report(message.bytes or 0, message.total)
    return message
