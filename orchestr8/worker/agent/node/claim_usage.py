"""Measures what each claim takes of this node's disk, with its snapshots and its trash, for the usage history."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping

import trio

from orchestr8.api.storage.claim_usage import claim_key
from orchestr8.api.storage.volume import NAMESPACE_UID
from orchestr8.logs import get_logger
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost
from orchestr8.worker.agent.storage.usage_meter import UsageMeter

_PAUSE_SECONDS_MIN, _PAUSE_SECONDS_MAX = 60.0, 3_600.0
_PAUSE_FACTOR = 200  # a directory must be walked, so one with many files is measured less often


class ClaimMeter:
    """Passes each measurement to ``record``, as bytes by ``claim_key``."""

    def __init__(
        self, volumes: VolumeHost, assignments: Callable[[], Assignments], record: Callable[[Mapping[str, int]], None]
    ) -> None:
        self._meter = UsageMeter(volumes)
        self._assignments = assignments
        self._record = record
        self._changed = Wakeup()

    def changed(self) -> None:
        self._changed.set()

    async def run(self) -> None:
        """Measure until cancelled. A node without volumes never wakes for this."""
        while True:
            if not self._assignments().volumes():
                self._record({})
                await self._changed.wait()
                continue
            started = trio.current_time()
            try:
                self._record(await self._measure())
            except VolumeFailed as error:
                self._record({})
                get_logger().info("failed to measure the volumes", why=error.message)
            pause_seconds = min(_PAUSE_FACTOR * (trio.current_time() - started), _PAUSE_SECONDS_MAX)
            await trio.sleep_until(max(next_tick(_PAUSE_SECONDS_MIN), started + pause_seconds))

    async def _measure(self) -> Mapping[str, int]:
        (sizes, trash), totals = await self._meter.measure_allocation(), Counter[str]()
        for volume in self._assignments().volumes():
            meta, claim = volume.metadata, volume.spec.claim_ref
            if claim is not None and meta.name in sizes and (namespace_uid := meta.annotations.get(NAMESPACE_UID)):
                totals[claim_key(namespace_uid, claim.name or "")] += sizes[meta.name]
        for entry in trash:
            totals[claim_key(entry.namespace_uid, entry.claim)] += entry.allocated_bytes
        return totals
