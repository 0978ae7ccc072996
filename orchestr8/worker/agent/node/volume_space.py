"""Asks the masters for more space before a growing volume fills up. Reports full volumes and spare space."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import trio

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.growth import SpaceReportParams, SpaceRequest, VolumeSpaceReport
from orchestr8.api.storage.layout import DISK_FEATURE, layout_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods.nodes import NODE_SPACE
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import FreeSpace, VolumeFailed
from orchestr8.worker.agent.storage.space_policy import kept_bytes

_MIB = 1 << 20
_HEADROOM_BYTES_MIN, _HEADROOM_BYTES_MAX = 512 * _MIB, 4096 * _MIB
_FULL_BYTES = 16 * _MIB
_SAMPLE_SECONDS, _REVIEW_SECONDS, _CALL_SECONDS = 0.25, 5.0, 5.0
_SAMPLES = 12  # the last three seconds
_LOOKAHEAD = 2  # the headroom lasts this many times as long as the samples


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


def _report_if_full(volume: PersistentVolume, space: FreeSpace) -> VolumeSpaceReport | None:
    """A volume of a fixed size asks for no more space."""
    request = SpaceRequest(layout_of(volume).size_bytes, is_nearly_full=True, is_full=True) if _is_full(space) else None
    is_known = request == growth.read_request(volume)
    return None if is_known else VolumeSpaceReport(volume.metadata.name, volume.metadata.uid, request)


class SpaceReporter:
    """Compares its measurements with the assignments, and repeats a report until they reflect it."""

    def __init__(self, context: AgentContext, connection: Callable[[], RpcConnection | None]) -> None:
        self._context = context
        self._connection = connection
        self._changed = Wakeup()
        self._used: dict[str, deque[int]] = {}  # the recent samples of each growing volume
        self._reviewed_at = float("-inf")

    def changed(self) -> None:
        self._changed.set()

    async def run(self) -> None:
        """Measure and report until cancelled."""
        while DISK_FEATURE not in await self._context.host.volumes.features():
            await trio.sleep(_REVIEW_SECONDS)
            await self._changed.wait()
        while True:
            try:
                await self._check()
            except VolumeFailed as error:
                get_logger().warning("failed to measure free space", why=error.message)
                await trio.sleep(_REVIEW_SECONDS)
            earliest = next_tick(_SAMPLE_SECONDS)
            if not self._used:
                with trio.move_on_at(next_tick(_REVIEW_SECONDS)):
                    await self._changed.wait()
            await trio.sleep_until(earliest)

    async def _check(self) -> None:
        assignments, host = self._context.assignments(), self._context.host.volumes
        node = assignments.node(self._context.settings.node_name)
        if node is None:
            return
        growing = {each.metadata.name: each for each in assignments.volumes() if self._grows(each)}
        self._used = {name: self._used.get(name, deque(maxlen=_SAMPLES)) for name in growing}
        is_review = trio.current_time() - self._reviewed_at >= _REVIEW_SECONDS
        fixed = {}
        if is_review:
            self._reviewed_at = trio.current_time()
            fixed = {e.metadata.name: e for e in assignments.volumes() if _is_in_place(e) and not self._grows(e)}
        disk, spaces = await host.free_space(growing | fixed)
        found = (
            self._report_on(growing[name], space, is_review) if name in growing else _report_if_full(fixed[name], space)
            for name, space in spaces.items()
        )
        reports = list(filter(None, found))
        reported_bytes = growth.spare_disk_bytes(node)
        spare_bytes = spare_to_report(disk, assignments.settings().spec.nodes, reported_bytes)
        if reports or spare_bytes != reported_bytes:
            await self._send(SpaceReportParams(spare_bytes, tuple(reports[: growth.REPORTED_VOLUMES_MAX])))

    def _grows(self, volume: PersistentVolume) -> bool:
        claim = self._context.assignments().claim_of(volume)
        return _is_in_place(volume) and claim is not None and growth.grows(claim)

    def _report_on(self, volume: PersistentVolume, space: FreeSpace, is_review: bool) -> VolumeSpaceReport | None:
        """Report a new request at once. Revise an open one only at a review, because each report is a write."""
        meta, size_bytes, stored = volume.metadata, layout_of(volume).size_bytes, growth.read_request(volume)
        used = self._used[meta.name]
        used.append(space.total_bytes - space.available_bytes)
        request = space_request(size_bytes, space, used[-1] - min(used))
        is_new = request is not None and (stored is None or stored.size_bytes <= size_bytes)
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
