"""Keeps 24 hours of usage history for this node and each of its pods and claims, and serves ``usage.history``.

Each ring buffer has one slot per minute, with that minute's mean CPU and peak memory and disk usage. A value is a
float16 of cores or GiB, accurate to one part in two thousand, so a pod needs less than 6 KB of memory and no more than
that on disk. The buffers are saved every few minutes and when the agent stops. They are not replicated. When a pod
is deleted, its history is added to one buffer for all deleted pods of its workload, so that a workload's graph
continues across rollouts. A claim has a buffer like that of a pod, with no CPU and its disk space as the amount.
"""

from __future__ import annotations

import heapq
import math
import struct
import zlib
from collections.abc import Callable, Mapping, Sequence

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.storage.claim_usage import is_claim_key
from orchestr8.api.workloads.pod_workload import workload_key, workload_of
from orchestr8.errors import CorruptState
from orchestr8.logs import get_logger
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.methods.nodes import NodeUsage
from orchestr8.rpc.methods.workers import USAGE_HISTORY, HistoryParams, UsageSeries
from orchestr8.rpc.service import RpcService
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.volumes.base import VolumeFailed

FILE = "usage-history"
NODE = ""  # the node's key, used in place of a pod uid
_SLOTS = limits.USAGE_HISTORY_MINUTES
_MAX_WORKLOADS = 256  # with deleted pods
_MAX_CLAIMS = 256
_GIB = 1 << 30
_FLOAT16_MAX = 65_504.0
_UNKNOWN = struct.pack("<e", math.nan)
_SAVE_SECONDS = 300.0
_LAST_SAVE_SECONDS = 2.0

Series = list[float | None]


class Ring(msgspec.Struct, array_like=True, gc=False):
    """A ring buffer with one day of rows: cores, followed by amounts in GiB.

    ``minute`` is the newest row's minute since the epoch, and ``samples`` is the number of samples in that row.
    """

    slots: bytearray
    minute: int = 0
    samples: int = 0

    @classmethod
    def of_columns(cls, count: int) -> Ring:
        return cls(bytearray(_UNKNOWN * (count * _SLOTS)))

    @property
    def columns(self) -> int:
        return len(self.slots) // (len(_UNKNOWN) * _SLOTS)

    def add(self, minute: int, cores: float, *amounts_bytes: int) -> None:
        row = struct.Struct(f"<{self.columns}e")
        if minute != self.minute:
            self._move_to(minute)
        offset, values = minute % _SLOTS * row.size, [cores, *(amount / _GIB for amount in amounts_bytes)]
        if self.samples:
            mean, *peaks = row.unpack_from(self.slots, offset)
            values = [mean + (cores - mean) / (self.samples + 1), *map(max, peaks, values[1:])]
        row.pack_into(self.slots, offset, *(min(value, _FLOAT16_MAX) for value in values))
        self.samples += 1

    def merge(self, other: Ring) -> None:
        """Add another pod's rows. Its last minute is left out, because its successor counts in that minute too."""
        if other.minute > self.minute:
            self._move_to(other.minute)
        layout = struct.Struct(f"<{self.columns * _SLOTS}e")
        totals, added = list(layout.unpack(self.slots)), layout.unpack(other.slots)
        for minute in range(self.minute - _SLOTS + 1, other.minute):
            start = minute % _SLOTS * self.columns
            for index in () if math.isnan(added[start]) else range(start, start + self.columns):
                totals[index] = min(added[index] + (0 if math.isnan(totals[index]) else totals[index]), _FLOAT16_MAX)
        layout.pack_into(self.slots, 0, *totals)

    def _move_to(self, minute: int) -> None:
        # Mark skipped minutes as unknown. After a backward clock step, do the same for those now in the future.
        first, last = (self.minute + 1, minute) if minute > self.minute else (minute + 1, self.minute)
        unknown = _UNKNOWN * self.columns
        for slot in (each % _SLOTS for each in range(max(first, last - _SLOTS + 1), last + 1)):
            self.slots[slot * len(unknown) : (slot + 1) * len(unknown)] = unknown
        self.minute, self.samples = minute, 0

    def read(self, first_minute: int, points: int, step_minutes: int) -> list[Series]:
        """Return one series per column (cores, then bytes) with a point per ``step_minutes``. None means unknown."""
        columns = self.columns
        values = struct.unpack(f"<{columns * _SLOTS}e", self.slots)
        series: list[Series] = [[] for _ in range(columns)]
        for start in range(first_minute, first_minute + points * step_minutes, step_minutes):
            minutes = range(max(start, self.minute - _SLOTS + 1), min(start + step_minutes, self.minute + 1))
            rows = [row for minute in minutes if not math.isnan(values[row := minute % _SLOTS * columns])]
            series[0].append(round(sum(values[row] for row in rows) / len(rows), 5) if rows else None)
            for column in range(1, columns):
                series[column].append(int(max(values[row + column] for row in rows) * _GIB) if rows else None)
        return series


class UsageHistory:
    """The ring buffers, keyed by local pod UID, by ``workload_key`` for deleted pods, or by ``claim_key``."""

    def __init__(self, host: Host, clock: Clock, assignments: Callable[[], Assignments]) -> None:
        self._host = host
        self._clock = clock
        self._assignments = assignments
        self._rings: dict[str, Ring] = {}
        self._workloads: dict[str, str] = {}  # by pod UID; a deleted pod can no longer be looked up
        self._claim_bytes: Mapping[str, int] = {}
        self.service = RpcService(USAGE_HISTORY.streamed_by(self._serve))

    def add(self, report: NodeUsage, disk_bytes: int) -> None:
        """Add a report from usage.py."""
        minute, assigned = int(report.at // 60), self._assignments().pods()
        for key, size_bytes in self._claim_bytes.items():
            self._add(key, minute, 0, (size_bytes,))
        self._merge_deleted_pods(minute)
        self._add(NODE, minute, report.cpu_nanocores, (report.memory_bytes, disk_bytes))
        for pod in report.pods:
            if pod.uid in assigned:
                nanocores = sum(each.cpu_nanocores for each in pod.containers)
                self._add(pod.uid, minute, nanocores, (sum(each.memory_bytes for each in pod.containers),))

    def set_claim_bytes(self, sizes: Mapping[str, int]) -> None:
        """Set the disk space of the claims, which each report repeats. If there are too many, keep the largest."""
        self._claim_bytes = {key: sizes[key] for key in heapq.nlargest(_MAX_CLAIMS, sizes, key=sizes.__getitem__)}

    def _merge_deleted_pods(self, minute: int) -> None:
        """Move the history of deleted pods to their workloads, and drop expired or excess buffers."""
        assignments = self._assignments()
        pods = assignments.pods()
        for uid in [each for each in self._rings if each != NODE and each not in pods and "/" not in each]:
            ring = self._rings.pop(uid)
            if key := self._workloads.get(uid):
                self._rings.setdefault(key, Ring.of_columns(ring.columns)).merge(ring)
        self._workloads = {
            uid: workload_key(namespace_uid, workload)
            for uid, pod in pods.items()
            # A Job's pods remain until the Job is deleted, and frequent Jobs would displace the other workloads.
            if (workload := workload_of(pod)) and not workload.startswith("Job/")
            if (namespace_uid := assignments.namespace_uid(pod.metadata.namespace))
        }
        self._keep_newest([key for key in self._rings if "/" in key and not is_claim_key(key)], _MAX_WORKLOADS, minute)
        self._keep_newest(list(filter(is_claim_key, self._rings)), _MAX_CLAIMS, minute)

    def _keep_newest(self, keys: Sequence[str], limit: int, minute: int) -> None:
        for rank, key in enumerate(sorted(keys, key=lambda key: -self._rings[key].minute)):
            if rank >= limit or abs(minute - self._rings[key].minute) >= _SLOTS:
                del self._rings[key]

    def _add(self, uid: str, minute: int, nanocores: int, amounts_bytes: Sequence[int]) -> None:
        if uid not in self._rings:
            self._rings[uid] = Ring.of_columns(1 + len(amounts_bytes))
        self._rings[uid].add(minute, nanocores / 1e9, *amounts_bytes)

    async def load(self) -> None:
        """Load the saved history. A corrupt file yields an empty history."""
        try:
            if data := await self._host.load(FILE):
                self._rings = msgspec.msgpack.decode(zlib.decompress(data), type=dict[str, Ring])
        except (zlib.error, msgspec.DecodeError, CorruptState, OSError) as error:
            get_logger().warning("cannot read the usage history; starting with an empty one", why=str(error))

    async def save_periodically(self) -> None:
        try:
            while True:
                await trio.sleep_until(next_tick(_SAVE_SECONDS))
                await self._save()
        finally:
            with trio.CancelScope(shield=True, relative_deadline=_LAST_SAVE_SECONDS):
                await self._save()

    async def _save(self) -> None:
        if not self._rings:
            return
        try:
            await self._host.save(FILE, zlib.compress(msgspec.msgpack.encode(self._rings), level=1))
        except VolumeFailed as error:
            get_logger().info("failed to save the usage history", why=error.message)

    async def _serve(self, request: HistoryParams, stream: ReplyStream[UsageSeries]) -> None:
        """Send one message for each requested uid that has history. The last point includes the current minute."""
        minute = int(self._clock.now().timestamp() // 60)
        self._merge_deleted_pods(minute)
        first = (minute // request.step_minutes + 1 - request.points) * request.step_minutes
        rings = {self._assignments().api_uid(uid): ring for uid, ring in self._rings.items()}
        for uid in request.uids:
            if uid in rings:
                series = rings[uid].read(first, request.points, request.step_minutes)
                await stream.send(UsageSeries(uid, first * 60, series))
