"""Keeps room on the node's disks by deleting what can be made again, and reports a disk that stays short of it.

The target lies a margin above the eviction thresholds, so that a build has room and a warning comes in time.
docs/reference/disk-space.md gives the order of deletion.
"""

from __future__ import annotations

import contextlib
import math
import shlex
from collections.abc import Callable, Mapping

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.cluster.image_settings import ImageSettings
from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.well_known import DISK_FILLING_CONDITION
from orchestr8.logs import get_logger
from orchestr8.problems import as_message
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.deleted_logs import DeletedLogs
from orchestr8.worker.agent.eviction.manager import EvictionManager
from orchestr8.worker.agent.eviction.thresholds import Shortage, SignalLevel
from orchestr8.worker.agent.host.disk_usage import IMAGES, TRASH, VOLUMES
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.images.garbage_collection import ImageGarbageCollector
from orchestr8.worker.agent.images.loaded_images import LoadedImages
from orchestr8.worker.agent.node.builds.service import BuildService
from orchestr8.worker.agent.node.network import ConditionRow
from orchestr8.worker.runtime.base import RuntimeFailed, RuntimeUnavailable

_RETRY_SECONDS = 30.0
_MEASURE_SHARE = 20  # measuring a large disk takes at most this fraction of the time
_OTHER = "other files"


def describe_disk(node: str, mount_point: str, level: SignalLevel, holders: Mapping[str, int]) -> str:
    """Return the condition's message, with a remedy for the largest holder that a person can shrink."""
    sizes = {**holders, _OTHER: level.total - level.available - sum(holders.values())}
    largest = sorted((name for name in sizes if sizes[name] >= level.total // 100), key=lambda name: -sizes[name])
    remedies = {
        TRASH: f"orchestr8 volume purge --all --node {shlex.quote(node)}  # permanently deletes the data in the trash",
        IMAGES: "orchestr8 image list  # then free an image's space with `orchestr8 image remove NAME`",
        VOLUMES: "orchestr8 volume list  # then move or delete a volume, or enlarge the disk",
        _OTHER: f"du -x -d3 -h {shlex.quote(mount_point)} | sort -h | tail  # then delete unneeded files",
    }
    used = ", ".join(f"{name} {_format_size(sizes[name])}" for name in largest)
    cause = f"{mount_point} has {_format_size(level.available)} of {_format_size(level.total)} free. In use: {used}"
    return as_message(cause, remedies[next((name for name in largest if name in remedies), _OTHER)])


def _format_size(count: int) -> str:
    return f"{count / (1 << 30):.1f} GiB" if count >> 30 else f"{count >> 20} MiB"


class DiskReclaimer(msgspec.Struct):
    """Frees disk space. ``on_change`` is called when ``conditions`` changes."""

    context: AgentContext
    eviction: EvictionManager
    builds: BuildService | None
    pulled: ImageGarbageCollector
    loaded: LoadedImages
    deleted_logs: DeletedLogs
    on_change: Callable[[], None]
    woken: Wakeup
    conditions: tuple[ConditionRow, ...] = ()
    _reported_bytes: float = math.inf
    _measure_after: float = -math.inf
    _freeing: trio.Lock = msgspec.field(default_factory=trio.Lock)

    async def run(self) -> None:
        """Enforce the budget and the margin whenever an image arrives or the margin is crossed."""
        while True:
            with trio.move_on_after(_RETRY_SECONDS if self.eviction.low_disk else math.inf):
                await self.woken.wait()
            budget_bytes = self.eviction.smallest_disk_bytes * limits.OLD_BUILDS_PERCENT // 100
            while self._built_bytes() > budget_bytes and await self.loaded.delete_old_build("budget", budget_bytes):
                pass
            await self.make_room()
            await self._report(self.eviction.low_disk)

    async def make_room(self) -> None:
        """Restore the margin if that is possible without deleting any workload's previous version."""
        while self.eviction.low_disk is not None:
            async with self._freeing:
                await self.eviction.measure()
                if (short := self.eviction.low_disk) is None or not await self._free_next(short, is_pressure=False):
                    return

    async def relieve_pressure(self, short: Shortage) -> bool:
        """Take the least harmful step that frees space, and return whether there was one."""
        was_freeing = self._freeing.locked()
        async with self._freeing:
            if was_freeing:  # that step may have been enough
                await self.eviction.measure()
            return bool(
                not self.eviction.is_below_disk_threshold
                or await self._free_next(short, is_pressure=True)
                or (self.builds and await self.builds.stop_builds())
                or await self.deleted_logs.free()
                or await self.context.host.remove_rotated_logs(self.eviction.directory_of(short))
            )

    async def _free_next(self, short: Shortage, *, is_pressure: bool) -> bool:
        with contextlib.suppress(VolumeFailed):
            if await self.context.host.volumes.disks.free_seeds():
                return True
        if self.builds and await self.builds.remove_oldest_cache():
            return True
        # A raised threshold asks the node to keep pulled images for longer.
        threshold = self.context.assignments().settings().spec.images.high_threshold_percent
        if is_pressure or threshold <= ImageSettings().high_threshold_percent:
            try:
                if await self.pulled.free(short.missing):
                    return True
            except (RuntimeUnavailable, RuntimeFailed) as error:
                get_logger().warning("failed to remove unused images", why=error.message)
        return bool(self._built_bytes()) and await self.loaded.delete_old_build("pressure" if is_pressure else "low")

    def _built_bytes(self) -> int:
        built = (each for each in self.context.assignments().loaded_images() if BUILD_LABEL in each.metadata.labels)
        return sum(blob.size_bytes for blob in {blob for each in built for blob in each.spec.blobs})

    async def _report(self, short: Shortage | None) -> None:
        """Each report is a write, so it is revised only when the free space has changed by a hundredth of the disk."""
        before, now = self.conditions, trio.current_time()
        if short is None:
            self.conditions, self._reported_bytes = (), math.inf
        elif (
            now >= self._measure_after and abs(short.level.available - self._reported_bytes) >= short.level.total // 100
        ):
            try:
                directory = self.eviction.directory_of(short)
                mount_point, holders = await self.context.host.disk_holders(directory, self.eviction.image_dir)
            except OSError as error:
                get_logger().warning("failed to measure what fills the disk", why=str(error))
                return
            await self.eviction.measure()  # a build may have ended meanwhile
            if (short := self.eviction.low_disk) is None:
                return
            self._measure_after = now + (trio.current_time() - now) * _MEASURE_SHARE
            message = describe_disk(self.context.settings.node_name, mount_point, short.level, holders)
            self.conditions = ((DISK_FILLING_CONDITION, True, DISK_FILLING_CONDITION, message),)
            self._reported_bytes = short.level.available
        if self.conditions != before:
            self.on_change()
