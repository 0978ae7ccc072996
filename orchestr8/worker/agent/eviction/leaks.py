"""Follows the containers' memory, so that eviction and the kernel's OOM killer both choose the one that has grown.

The kernel kills the largest process. Each container's usual size is therefore subtracted from its OOM score in advance,
which also catches a leak that fills the memory between two samples.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Mapping

import msgspec

from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.eviction.growth import MemoryTrend, suspect_bytes
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.pods.container_spec import oom_score
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.runtime.base import ContainerStats, OomRank

_FILE = "memory-trends"  # a slow leak outlasts the worker's process
_IDLE_SAMPLE_SECONDS = 60.0
_SAVE_SECONDS = 600.0
_STEPS = 250  # a change below this fraction of the memory causes no work


class LeakDetector:
    """Samples the containers whenever the host's usage has moved, and once a minute."""

    def __init__(self, context: AgentContext) -> None:
        self._context = context
        self._trends: dict[str, MemoryTrend] = {}  # by container ID
        self._ranked: dict[str, tuple[int, ...]] = {}
        self._host_bytes = 0
        self._sampled_at = self._saved_at = context.clock.monotonic_seconds()
        self._refreshed_at = -math.inf

    async def load(self) -> None:
        with contextlib.suppress(msgspec.DecodeError):
            data = await self._context.host.load(_FILE)
            self._trends = msgspec.json.decode(data or b"{}", type=dict[str, MemoryTrend])

    def suspect_bytes(self, task: PodTask) -> int:
        return sum(
            suspect_bytes(task.pod, self._trends.get(each.id, MemoryTrend())) for each in task.observed.running()
        )

    def record(self, containers: list[ContainerStats]) -> None:
        now = self._context.clock.monotonic_seconds()
        seconds, self._sampled_at = now - self._sampled_at, now
        if containers:  # a runtime that has not listed its containers yet reports none
            self._trends = {
                each.id: self._trends.get(each.id, MemoryTrend()).sampled(each.unreclaimable_bytes, seconds)
                for each in containers
            }

    async def update(self, tasks: Mapping[str, PodTask], host_bytes: int, limit_bytes: int) -> None:
        """``host_bytes`` is the host's usage, and ``limit_bytes`` the most for all pods."""
        now, step = self._context.clock.monotonic_seconds(), max(limit_bytes // _STEPS, 1)
        if now >= self._refreshed_at + _IDLE_SAMPLE_SECONDS:
            self._refreshed_at, self._ranked = now, {}  # a container may have replaced its processes
        elif abs(host_bytes - self._host_bytes) < step and not self._has_starting_container(tasks, step):
            return
        self._host_bytes = host_bytes
        containers = await self._context.runtime.stats.containers()
        self.record(containers)
        ranks = {}
        for each in containers:
            if (task := tasks.get(each.pod_uid)) and (rank := self._rank(task, each, limit_bytes)):
                steps = (each.unreclaimable_bytes // step, rank.suspect_bytes // step, step)
                if self._ranked.get(each.id) != steps:
                    ranks[each.id], self._ranked[each.id] = rank, steps
        if ranks:
            await self._context.runtime.stats.rank_for_oom(ranks)
        if self._trends and now >= self._saved_at + _SAVE_SECONDS:
            self._saved_at = now
            with contextlib.suppress(VolumeFailed):  # a full disk is reported elsewhere
                await self._context.host.save(_FILE, msgspec.json.encode(self._trends))

    def _has_starting_container(self, tasks: Mapping[str, PodTask], step: int) -> bool:
        """The kernel must learn soon that a large container has finished its start."""
        if any(each.id not in self._trends for task in tasks.values() for each in task.observed.running()):
            return True
        young = (each for each in self._trends.values() if each.age_seconds < _IDLE_SAMPLE_SECONDS)
        return any(each.last_bytes - each.usual_bytes > step for each in young)

    def _rank(self, task: PodTask, stats: ContainerStats, limit_bytes: int) -> OomRank | None:
        pod = task.pod
        container = next((each for each in pod.spec.all_containers if each.name == stats.name), None)
        score = oom_score(pod, container, self._context.facts.memory_bytes) if container else 0
        if score <= 0 or not limit_bytes:  # it already comes last
            return None
        return OomRank(
            score_max=score, suspect_bytes=suspect_bytes(pod, self._trends[stats.id]), limit_bytes=limit_bytes
        )
