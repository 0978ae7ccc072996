"""Reports spare disk space, full volumes, and the use of the thin volumes that this node grows by itself.

For any other growing volume, it asks the masters for more space before the volume fills up.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import suppress

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.growth import SpaceReportParams, SpaceRequest, VolumeSpaceReport
from orchestr8.api.storage.layout import BTRFS, DISK_FEATURE, VolumeLayout, layout_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods.nodes import NODE_SPACE
from orchestr8.util.async_programs import in_background
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.base import FileSystem
from orchestr8.worker.agent.host.volumes.base import FreeSpace, VolumeFailed
from orchestr8.worker.agent.node.space_policy import kept_bytes

_MIB = 1 << 20
_HEADROOM_BYTES_MIN, _HEADROOM_BYTES_MAX = 512 * _MIB, 4096 * _MIB
_FULL_BYTES, _LOW_BYTES = 16 * _MIB, 256 * _MIB
_UNRECORDED_BYTES = 128 * _MIB  # even the smallest file system holds this much
_SAMPLE_SECONDS, _REVIEW_SECONDS, _CALL_SECONDS = 0.25, 5.0, 5.0
_SAMPLES = 12  # the last three seconds
_LOOKAHEAD = 2  # the headroom lasts this many times as long as the samples

_Objects = tuple[PersistentVolume, PersistentVolumeClaim | None]


def space_request(size_bytes: int, space: FreeSpace, written_bytes: int) -> SpaceRequest | None:
    """Return the size that a volume needs, or None if it has enough room. ``written_bytes`` is its recent growth.

    A quarter stays free, so that a volume grows long before its automatic snapshots are deleted to make room.
    """
    for_writer = min(max(_LOOKAHEAD * written_bytes, _HEADROOM_BYTES_MIN), _HEADROOM_BYTES_MAX)
    headroom_bytes = max(space.total_bytes // 4, for_writer)
    if space.available_bytes >= headroom_bytes:
        return None
    extra_bytes = max(space.total_bytes // 4, _HEADROOM_BYTES_MIN)  # so that the next request is not due at once
    wanted_bytes = growth.round_size(size_bytes + headroom_bytes - space.available_bytes + extra_bytes)
    return SpaceRequest(wanted_bytes, space.available_bytes < space.total_bytes // 5, _is_full(space))


def use_record(limit_bytes: int, space: FreeSpace, recorded_bytes: int) -> SpaceRequest:
    """Return the report on a thin volume that may grow to the limit. Each report is a write, so its size is coarse."""
    shortage, needed_bytes = _shortage(limit_bytes, space), space.total_bytes - space.available_bytes
    if shortage.is_nearly_full and not shortage.is_disk_short:
        needed_bytes = max(needed_bytes, limit_bytes + _LOW_BYTES)  # a quota may have more than this claim's share
    if needed_bytes < _UNRECORDED_BYTES:
        recorded_bytes = 0
    elif not needed_bytes <= recorded_bytes <= needed_bytes * 5 // 4 + _HEADROOM_BYTES_MIN:
        recorded_bytes = growth.round_size(needed_bytes * 9 // 8)
    return msgspec.structs.replace(shortage, size_bytes=recorded_bytes, is_record=True)


def fixed_request(size_bytes: int, space: FreeSpace) -> SpaceRequest | None:
    """Return the report on a volume of a fixed size, which asks for no more space."""
    shortage = _shortage(size_bytes, space)
    return shortage if shortage.is_full or shortage.is_disk_short else None


def directory_request(disk: FileSystem, stored: SpaceRequest | None) -> SpaceRequest | None:
    """Return the report on a volume that is a directory. It stays full for longer, because each report is a write."""
    space = FreeSpace(disk.total_bytes, disk.available_bytes // (2 if stored else 1))
    is_full = _is_full(space) or bool(disk.inodes and not disk.inodes_free)
    return SpaceRequest(0, is_nearly_full=True, is_full=True, is_disk_short=True) if is_full else None


def _shortage(limit_bytes: int, space: FreeSpace) -> SpaceRequest:
    """A thin volume stays below its limit while it has room to spare, and otherwise only for lack of disk space."""
    if space.is_thin and space.total_bytes + _FULL_BYTES < _with_metadata(limit_bytes):
        is_full = space.available_bytes < _FULL_BYTES
        is_low = is_full or space.available_bytes < min(space.total_bytes // 5, _LOW_BYTES)
        return SpaceRequest(limit_bytes, is_low, is_full, is_disk_short=is_low)
    return SpaceRequest(limit_bytes, space.available_bytes < space.total_bytes // 5, _is_full(space))


def _with_metadata(size_bytes: int) -> int:
    return VolumeLayout(fs_type=BTRFS, size_bytes=size_bytes).reserved_bytes


def _limit_bytes(volume: PersistentVolume) -> int:
    return max(growth.size_limit_bytes(volume), layout_of(volume).size_bytes)


def _is_full(space: FreeSpace) -> bool:
    """Writes fail before the last byte is used: PostgreSQL, for one, needs room for a whole WAL segment."""
    return space.available_bytes < min(space.total_bytes // 50, _FULL_BYTES)


def spare_to_report(disk: FreeSpace, settings: NodeSettings, reported_bytes: int | None) -> int:
    """Return how much of the disk volumes may take. It errs on the low side, so that it seldom has to change."""
    spare_bytes = max(disk.available_bytes - kept_bytes(settings, disk.total_bytes), 0)
    if reported_bytes is not None and reported_bytes <= spare_bytes <= reported_bytes * 5 // 4 + 64 * _MIB:
        return reported_bytes
    return spare_bytes * 9 // 10 // _MIB * _MIB


def _is_in_place(volume: PersistentVolume) -> bool:
    return bool(layout_of(volume).fs_type) and storage.BUSY not in volume.metadata.annotations


def _is_directory_on(volume: PersistentVolume, node: Node) -> bool:
    is_own = storage.node_of(volume) == node.metadata.labels.get(HOSTNAME_LABEL, node.metadata.name)
    return is_own and storage.is_locally_provisioned(volume) and not layout_of(volume).fs_type


class SpaceReporter:
    """Compares its measurements with the assignments, and repeats a report until they reflect it."""

    def __init__(self, context: AgentContext, connection: Callable[[], RpcConnection | None]) -> None:
        self._context = context
        self._connection = connection
        self._changed, self._directories_changed = Wakeup(), Wakeup()
        self._used: dict[str, deque[int]] = {}  # the recent samples of each volume that only the masters can grow
        self._reviewed_at = float("-inf")
        self._is_urgent = False
        # The resting volumes that have nothing to report, each with the objects that this was decided for.
        self._settled: dict[str, _Objects] = {}

    def changed(self) -> None:
        self._changed.set()
        self._directories_changed.set()

    async def watch_directories(self) -> None:
        """Report the volumes without a size of their own while their disk is full, until cancelled."""
        while True:
            assignments = self._context.assignments()
            node = assignments.node(self._context.settings.node_name)
            volumes = [each for each in assignments.volumes() if node and _is_directory_on(each, node)]
            if reports := await self._measure_directories(volumes):
                await self._send(SpaceReportParams(None, tuple(reports[: growth.REPORTED_VOLUMES_MAX])))
            await (trio.sleep_until(next_tick(_REVIEW_SECONDS)) if volumes else self._directories_changed.wait())

    async def _measure_directories(self, volumes: list[PersistentVolume]) -> list[VolumeSpaceReport]:
        host, by_path, reports = self._context.host, defaultdict[str, list[PersistentVolume]](list), []
        for volume in volumes:
            directory = layout_of(volume).host_directory
            by_path[directory.path if directory else host.volumes.root].append(volume)
        for path, sharing in by_path.items():
            with suppress(VolumeFailed):  # the pods report a directory that is missing
                disk = await host.file_system(path)
                for volume in sharing:
                    if (request := directory_request(disk, stored := growth.read_request(volume))) != stored:
                        reports.append(VolumeSpaceReport(volume.metadata.name, volume.metadata.uid, request))
        return reports

    async def run(self) -> None:
        """Measure and report until cancelled."""
        while DISK_FEATURE not in await self._context.host.volumes.features():
            await trio.sleep(_REVIEW_SECONDS)
            await self._changed.wait()
        async with in_background(self._follow_writes):
            await self._check_periodically()

    async def _follow_writes(self) -> None:
        while True:
            await self._context.host.volumes.disks.wait_until_woken()
            self._changed.set()

    async def _check_periodically(self) -> None:
        while True:
            try:
                await self._check()
            except VolumeFailed as error:
                get_logger().warning("failed to measure free space", why=error.message)
                await trio.sleep(_REVIEW_SECONDS)
            earliest = next_tick(_SAMPLE_SECONDS)
            if not self._is_urgent:
                with trio.move_on_at(next_tick(_REVIEW_SECONDS)):
                    await self._changed.wait()
            await trio.sleep_until(earliest)

    async def _check(self) -> None:
        assignments, host = self._context.assignments(), self._context.host.volumes
        node = assignments.node(self._context.settings.node_name)
        if node is None:
            return
        settled, self._settled, volumes, resting = self._settled, {}, {}, dict[str, _Objects]()
        for each in assignments.volumes():
            name, objects = each.metadata.name, (each, assignments.claim_of(each))
            is_resting = host.disks.is_resting(name)
            if is_resting and settled.get(name) == objects:
                self._settled[name] = objects
            elif _is_in_place(each):
                volumes[name] = each
                resting |= {name: objects} if is_resting else {}
        self._used = {name: used for name, used in self._used.items() if name in volumes}
        is_review = trio.current_time() - self._reviewed_at >= _REVIEW_SECONDS
        if is_review:
            self._reviewed_at = trio.current_time()
        urgent = [name for name, each in volumes.items() if name in self._used or self._waits_for_masters(each)]
        self._is_urgent = bool(urgent)
        disk, spaces = await host.free_space(volumes if is_review else urgent)
        reports = list(filter(None, (self._report_on(volumes[name], each, is_review) for name, each in spaces.items())))
        if is_review:
            reported = {each.name for each in reports}
            self._settled |= {name: objects for name, objects in resting.items() if name not in reported}
        reported_bytes = growth.spare_disk_bytes(node)
        spare_bytes = spare_to_report(disk, assignments.settings().spec.nodes, reported_bytes)
        if reports or spare_bytes != reported_bytes:
            await self._send(SpaceReportParams(spare_bytes, tuple(reports[: growth.REPORTED_VOLUMES_MAX])))

    def _grows(self, volume: PersistentVolume) -> bool:
        claim = self._context.assignments().claim_of(volume)
        return claim is not None and growth.grows(claim)

    def _waits_for_masters(self, volume: PersistentVolume) -> bool:
        """Return whether a fast writer could reach the volume's limit between two reviews."""
        return self._grows(volume) and _limit_bytes(volume) - layout_of(volume).size_bytes < _HEADROOM_BYTES_MAX

    def _report_on(self, volume: PersistentVolume, space: FreeSpace, is_review: bool) -> VolumeSpaceReport | None:
        """Report a new request at once. Revise an open one only at a review, because each report is a write."""
        meta, size_bytes, stored = volume.metadata, layout_of(volume).size_bytes, growth.read_request(volume)
        used = self._used.pop(meta.name, deque(maxlen=_SAMPLES))
        if not self._grows(volume):
            request, is_new = fixed_request(size_bytes, space), False
        elif space.is_thin and growth.grows_on_node(volume):
            recorded_bytes = stored.size_bytes if stored is not None and stored.is_record else 0
            request = use_record(_limit_bytes(volume), space, recorded_bytes)
            is_new = request.size_bytes > recorded_bytes
        else:
            used.append(space.total_bytes - space.available_bytes)
            self._used[meta.name], request = used, space_request(size_bytes, space, used[-1] - min(used))
            is_new = request is not None and (stored is None or stored.is_record or stored.size_bytes <= size_bytes)
        return VolumeSpaceReport(meta.name, meta.uid, request) if is_new or (is_review and request != stored) else None

    async def _send(self, params: SpaceReportParams) -> None:
        if (connection := self._connection()) is None:
            return
        with trio.move_on_after(_CALL_SECONDS):
            try:
                await NODE_SPACE.call(connection, params)
            except Orchestr8Error as error:
                get_logger().debug("failed to report free space", why=error.message)
                await trio.sleep(1)
