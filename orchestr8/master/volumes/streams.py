"""Requests to a node's volume streams, which report progress and then a result."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import msgspec
import trio

from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.transfer_messages import USAGE_PAGE_NAMES, UsageRequest
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.deps import Sessions, WorkerStream

ReportProgress = Callable[[int, int], Awaitable[None]]  # bytes done, and the total or 0 if it is unknown
_SILENT_SECONDS = 600.0
_USAGE_PAGES_MAX = 100


async def ignore_progress(done_bytes: int, total_bytes: int) -> None:
    await trio.lowlevel.checkpoint()


async def call_node(
    sessions: Sessions, node: str, method: str, request: msgspec.Struct, report: ReportProgress = ignore_progress
) -> Mapping[str, Any]:
    """Open a stream and return its first message that is not progress. Raises the node's error, or Unavailable."""
    async with sessions.open_stream(node, method, msgspec.to_builtins(request)) as stream:
        return await receive_response(stream, node, report)


async def read_usage(sessions: Sessions, node: str, export: NfsExport | None = None) -> dict[str, int]:
    """Return the bytes of every volume on the node or the export. Raises rather than return an incomplete list."""
    used: dict[str, int] = {}
    for _ in range(_USAGE_PAGES_MAX):
        after = max(used, default="")
        page = await call_node(sessions, node, "volume.usage", UsageRequest(export, after))
        if page and min(page) <= after:
            raise Unavailable(f"node {node} reports only its first {USAGE_PAGE_NAMES} volumes: upgrade it")
        used.update(page)
        if len(page) < USAGE_PAGE_NAMES:
            return used
    raise Unavailable(f"node {node} reports more than {len(used)} volumes")


async def has_volume_data(sessions: Sessions, node: str, volume_name: str) -> bool:
    """Ask a node whether its disk has the volume. Raises the node's error, or Unavailable."""
    return volume_name in await read_usage(sessions, node)


async def receive_response(
    stream: WorkerStream, node: str, report: ReportProgress = ignore_progress
) -> Mapping[str, Any]:
    """Return the next message that is not ``{bytes, total}``. Raises the node's error, or Unavailable."""
    while True:
        try:
            with trio.fail_after(_SILENT_SECONDS):
                message: Mapping[str, Any] = await stream.receive()
        except trio.EndOfChannel as error:
            raise Unavailable(f"node {node} closed the stream without a response") from error
        except trio.TooSlowError as error:
            raise Unavailable(f"node {node} has not responded for {_SILENT_SECONDS:.0f} s") from error
        if message.keys() != {"bytes", "total"}:
            return message
        await report(message["bytes"], message["total"])
