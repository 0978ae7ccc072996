"""Keeps the host able to work: measures it, raises the node's pressure conditions, and evicts pods if it must.

Each measurement shows what the one before it freed. When a disk is short, unused images are removed first; then one pod
is ended, and the next one only when that one is gone. thresholds.py decides what is short, ranking.py which pod goes.
Source: Kubernetes, "Node-pressure Eviction".
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

import trio

from orchestr8 import limits
from orchestr8.api import durations, quantity
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.pods.pod import Pod
from orchestr8.logs import get_logger
from orchestr8.wakeup import next_tick
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.eviction import ranking
from orchestr8.worker.agent.eviction.local_storage import container_bytes
from orchestr8.worker.agent.eviction.ranking import Candidate
from orchestr8.worker.agent.eviction.thresholds import (
    ALLOCATABLE,
    DEFAULT_SOFT_GRACE_SECONDS,
    DISK,
    MEMORY,
    NO_PRESSURE,
    Pressure,
    Shortage,
    SignalLevel,
    advance,
    allocatable_level,
    signal_levels,
    thresholds,
)
from orchestr8.worker.agent.host.base import HostMeasurement
from orchestr8.worker.agent.pods import sync
from orchestr8.worker.agent.pods.observed import EVICTED
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.runtime.base import RuntimeFailed, RuntimeUnavailable

LOOK_SECONDS = 2.0
GONE_SECONDS = 30.0  # how long to wait for an ended pod before the next one is considered
COLLECT_SECONDS = 30.0  # the pause after a collection that freed nothing


class EvictionManager:
    """Measures the host, and ends pods when something runs short.

    ``allocatable()``: what pods may have of this node. ``collect(missing_bytes)``: removes unused images, and returns
    how many bytes that freed. ``on_change`` is called when the node's pressure conditions are others than before.
    """

    def __init__(
        self,
        context: AgentContext,
        allocatable: Callable[[], Mapping[str, str]],
        collect: Callable[[int], Awaitable[int]],
        on_change: Callable[[], None],
    ) -> None:
        self._context = context
        self._allocatable = allocatable
        self._collect_images = collect
        self._on_change = on_change
        self._pressure: Pressure = NO_PRESSURE
        self._image_folder = ""
        self._collected_at = -COLLECT_SECONDS

    @property
    def conditions(self) -> frozenset[str]:
        return self._pressure.conditions

    def refusal(self, pod: Pod) -> str:
        """Return why a new pod is not admitted now; empty: it is."""
        return ranking.refusal_reason(pod, self.conditions)

    async def run(self, tasks: Mapping[str, PodTask]) -> None:
        """Measure and relieve the host for ever. ``tasks``: uid -> task of each pod here."""
        while True:
            await self._find_images()
            await self.look()
            if self._pressure.shortages:
                try:
                    await self._relieve(self._pressure.shortages, tasks)
                except (RuntimeUnavailable, RuntimeFailed) as error:
                    get_logger().warning("nothing can be freed at the moment", why=error.message)
            await trio.sleep_until(next_tick(LOOK_SECONDS))

    async def look(self) -> None:
        """Take one measurement. What cannot be measured leaves things as they are."""
        settings = self._settings()
        try:
            measured = await self._context.host.measure(self._image_folder)
        except OSError as error:
            get_logger().error("the host cannot be measured", why=str(error))
            return
        period = settings.eviction_pressure_transition_period
        before = self.conditions
        self._pressure = advance(
            self._pressure,
            thresholds(settings),
            signal_levels(measured) | await self._level_of_pods(measured),
            self._context.clock.monotonic_seconds(),
            transition_seconds=durations.parse_seconds(period) if period is not None else None,
        )
        if self.conditions != before:
            get_logger().warning("pressure has changed", before=sorted(before), now=sorted(self.conditions))
            self._on_change()

    async def _level_of_pods(self, measured: HostMeasurement) -> dict[str, SignalLevel]:
        """Return how much memory pods leave of what they may have. They cannot use more than the whole host does, so
        they are measured only when that is more than they may."""
        allocatable, used = quantity.memory_bytes(self._allocatable()["memory"]), measured.memory_used_bytes
        if used > allocatable or MEMORY in self.conditions:
            try:
                used = sum(each.memory_bytes for each in await self._context.runtime.stats.containers())
            except (RuntimeUnavailable, RuntimeFailed):
                return {}
        return {ALLOCATABLE: allocatable_level(self._settings(), measured.memory_bytes, allocatable, used)}

    # -- relief ---------------------------------------------------------------------------------------

    async def _relieve(self, short: tuple[Shortage, ...], tasks: Mapping[str, PodTask]) -> None:
        first = short[0]
        message = f"Attempting to reclaim {first.threshold.resource}"
        self._context.outbox.node_warning(self._context.settings.node_name, "EvictionThresholdMet", message)
        if first.threshold.condition == DISK and await self._collect(first):
            return
        for candidate in ranking.ranked(first.threshold.condition, await self._candidates(first, tasks)):
            task = tasks.get(candidate.uid)
            if task is not None and await self._end(first, candidate, task):
                self._context.timings.evictions[first.threshold.signal] += 1
                return
        get_logger().warning("nothing is left to be ended", resource=first.threshold.resource)

    async def _collect(self, short: Shortage) -> bool:
        """Remove unused images. Return whether that freed space, so that it is worth measuring again before a pod is
        ended."""
        now = self._context.clock.monotonic_seconds()
        if now - self._collected_at < COLLECT_SECONDS:
            return False
        freed_bytes = 0
        try:
            freed_bytes = await self._collect_images(short.missing)
        except (RuntimeUnavailable, RuntimeFailed) as error:
            get_logger().warning("unused images cannot be removed", why=error.message)
        if not freed_bytes:
            self._collected_at = now
        return bool(freed_bytes)

    async def _end(self, short: Shortage, candidate: Candidate, task: PodTask) -> bool:
        """End a pod, and return when it is gone or has taken too long. Return False when it had ended already."""
        if task.status.has_finished or task.observed.ending is not None:
            return False
        text = ranking.message(short, candidate)
        get_logger().warning("a pod is ended", pod=task.name.name, namespace=task.name.namespace, why=text)
        grace_seconds = self._grace_seconds(short, task.pod)
        task.fail(EVICTED, text, grace_seconds)
        # A slow runtime must not cost a second pod while the first one still holds its memory.
        with trio.move_on_after(grace_seconds + limits.PODMAN_CALL_SECONDS):
            while task.observed.running():  # noqa: ASYNC110 - few looks, rarely
                await trio.sleep(0.2)
        with trio.move_on_after(GONE_SECONDS):
            while task.observed.sandbox is not None:  # noqa: ASYNC110 - few looks, rarely
                await trio.sleep(0.2)
        return True

    def _grace_seconds(self, short: Shortage, pod: Pod) -> float:
        if short.threshold.hard:
            return 0.0
        most = self._settings().eviction_max_pod_grace_period
        return min(sync.pods_grace_seconds(pod), DEFAULT_SOFT_GRACE_SECONDS if most is None else most)

    async def _candidates(self, short: Shortage, tasks: Mapping[str, PodTask]) -> list[Candidate]:
        """Return every pod that runs here, with what it uses of what is short."""
        used: dict[str, dict[str, int]] = {}
        for each in await self._context.runtime.stats.containers():
            count = each.memory_bytes if short.threshold.condition == MEMORY else each.processes
            used.setdefault(each.pod_uid, {})[each.name] = count
        candidates = []
        for uid, task in list(tasks.items()):
            if task.status.has_finished:
                continue
            amounts = await self._storage_used(uid, task) if short.threshold.condition == DISK else used.get(uid, {})
            candidates.append(Candidate(pod=task.pod, used=amounts))
        return candidates

    async def _storage_used(self, uid: str, task: PodTask) -> dict[str, int]:
        volumes = {"": await self._context.host.pod_bytes(uid)}
        return volumes | await container_bytes(self._context.runtime, task.observed)

    async def _find_images(self) -> None:
        if not self._image_folder:
            try:
                self._image_folder = await self._context.runtime.images.folder()
            except (RuntimeUnavailable, RuntimeFailed):
                return  # It is looked for again next time. Until then its file system is not watched.

    def _settings(self) -> NodeSettings:
        return self._context.assignments().settings().spec.nodes
