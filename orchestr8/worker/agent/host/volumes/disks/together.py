"""Snapshots several volumes at one instant, in step with the other nodes of a restore point.

Everything that can be slow happens before the pause or after it. A volume that fails is left out without a reason,
because the master then asks for its snapshot alone.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import trio

from orchestr8.limits import RESTORE_POINT_PAUSE_SECONDS
from orchestr8.rpc.methods.volumes import SnapshotRequest
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.worker.agent.host.volumes import freezer
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import snapshots
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk

_THREADS = 16


class PreparedSnapshot(NamedTuple):
    disk: VolumeDisk
    request: SnapshotRequest


def take_together(
    prepared: Sequence[PreparedSnapshot], volumes_root: Path, keep_step: Callable[[], Awaitable[None]]
) -> list[str]:
    """Return the volumes that got their snapshot. Blocking: call it in a thread of trio that holds their locks."""
    stored = []
    try:
        for each in trio.from_thread.run(_take_while_paused, prepared, volumes_root, keep_step):
            with suppress(OSError, VolumeFailed):
                snapshots.store_snapshot(each.disk, each.request)
                stored.append(each.request.volume)
    finally:
        for each in prepared:
            if each.request.volume not in stored:
                with suppress(OSError, VolumeFailed):
                    snapshots.delete_snapshot(each.disk, each.request.id)
    return stored


async def _take_while_paused(
    prepared: Sequence[PreparedSnapshot], volumes_root: Path, keep_step: Callable[[], Awaitable[None]]
) -> list[PreparedSnapshot]:
    async def sync() -> None:
        await _for_each(prepared, lambda each: sync_file_system(each.disk.mount_point), abandon_on_cancel=True)

    await keep_step()
    await sync()
    async with freezer.reserved_writers(*(str(each.disk.files) for each in prepared)) as writers:
        await sync()  # the first one may have taken long enough for many new writes
        await keep_step()
        async with freezer.frozen(writers, volumes_root, RESTORE_POINT_PAUSE_SECONDS):
            taken = await _for_each(prepared, lambda each: snapshots.take_snapshot(each.disk, each.request))
            await keep_step()
    return taken


async def _for_each(
    prepared: Sequence[PreparedSnapshot], work: Callable[[PreparedSnapshot], None], *, abandon_on_cancel: bool = False
) -> list[PreparedSnapshot]:
    """Work on the volumes in parallel, and return those for which it succeeded."""
    succeeded, limiter = [], trio.CapacityLimiter(_THREADS)

    async def run(each: PreparedSnapshot) -> None:
        with suppress(OSError, VolumeFailed):
            await trio.to_thread.run_sync(work, each, limiter=limiter, abandon_on_cancel=abandon_on_cancel)
            succeeded.append(each)

    async with trio.open_nursery() as nursery:
        for each in prepared:
            nursery.start_soon(run, each)
    return succeeded
