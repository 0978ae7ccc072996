"""Node-pressure eviction: measures the host, sets the pressure conditions, and evicts pods when necessary.

Each measurement shows the effect of the previous action. Under disk pressure, unused images are removed first, and then
the oldest entries of the volume trash. Pods are then evicted one at a time, each only after the previous one is gone.
thresholds.py decides which resource is low, and ranking.py picks the pod.
Source: Kubernetes, "Node-pressure Eviction".
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

import trio

from orchestr8 import limits
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.machinery import durations, quantity
from orchestr8.api.pods.pod import Pod
from orchestr8.logs import get_logger
from orchestr8.util.wakeup import next_tick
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
    Threshold,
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

CHECK_SECONDS = 2.0
GONE_SECONDS = 30.0  # how long to wait for an evicted pod's cleanup before considering the next pod
COLLECT_SECONDS = 30.0  # pause after a garbage collection that freed nothing


class EvictionManager:
    """Measures the host and evicts pods when a resource runs low.

    ``allocatable()`` returns the node's allocatable resources. ``collect(missing_bytes)`` removes unused images and
    returns the bytes freed. ``on_change`` is called when the node's pressure conditions change.
    ``evict_trash(directory)`` deletes one trash entry on that directory's file system and returns whether it did.
    """

    def __init__(
        self,
        context: AgentContext,
        allocatable: Callable[[], Mapping[str, str]],
        collect: Callable[[int], Awaitable[int]],
        on_change: Callable[[], None],
        evict_trash: Callable[[str], Awaitable[bool]] | None = None,
    ) -> None:
        self._context = context
        self._allocatable = allocatable
        self._collect_images = collect
        self._on_change = on_change
        self._evict_trash = evict_trash
        self._pressure: Pressure = NO_PRESSURE
        self._configured: NodeSettings | None = None  # the settings that the next two values were derived from
        self._thresholds: tuple[Threshold, ...] = ()
        self._allocatable_bytes = 0
        self._image_dir = ""
        self._collected_at = -COLLECT_SECONDS

    @property
    def conditions(self) -> frozenset[str]:
        return self._pressure.conditions

    def refusal(self, pod: Pod) -> str:
        """Return why a new pod cannot be admitted now, or "" if it can."""
        return ranking.refusal_reason(pod, self.conditions)

    async def run(self, tasks: Mapping[str, PodTask]) -> None:
        """Periodically measure the host and reclaim resources. ``tasks`` maps pod UIDs to their tasks."""
        while True:
            await self._locate_image_directory()
            await self.measure()
            if self._pressure.shortages:
                try:
                    await self._reclaim(self._pressure.shortages, tasks)
                except (RuntimeUnavailable, RuntimeFailed) as error:
                    get_logger().warning("failed to reclaim resources", why=error.message)
            await trio.sleep_until(next_tick(CHECK_SECONDS))

    async def measure(self) -> None:
        """Take one measurement and update the pressure conditions. A failed measurement changes nothing."""
        settings = self._settings()
        if settings is not self._configured:
            self._thresholds = thresholds(settings)
            self._allocatable_bytes = quantity.memory_bytes(self._allocatable()["memory"])
            self._configured = settings
        try:
            measured = await self._context.host.measure(self._image_dir)
        except OSError as error:
            get_logger().error("failed to measure the host", why=str(error))
            return
        period = settings.eviction_pressure_transition_period
        before = self.conditions
        self._pressure = advance(
            self._pressure,
            self._thresholds,
            signal_levels(measured) | await self._allocatable_memory_level(measured),
            self._context.clock.monotonic_seconds(),
            transition_seconds=durations.parse_seconds(period) if period is not None else None,
        )
        if self.conditions != before:
            get_logger().warning("node pressure conditions changed", before=sorted(before), now=sorted(self.conditions))
            self._on_change()

    async def _allocatable_memory_level(self, measured: HostMeasurement) -> dict[str, SignalLevel]:
        """Return how much allocatable memory is still available to pods.

        Pods cannot use more than the whole host does, so they are measured only when host usage exceeds allocatable.
        """
        allocatable, used = self._allocatable_bytes, measured.memory_used_bytes
        if used > allocatable or MEMORY in self.conditions:
            try:
                used = sum(each.memory_bytes for each in await self._context.runtime.stats.containers())
            except (RuntimeUnavailable, RuntimeFailed):
                return {}
        return {ALLOCATABLE: allocatable_level(self._settings(), measured.memory_bytes, allocatable, used)}

    # -- reclaiming resources -------------------------------------------------------------------------

    async def _reclaim(self, short: tuple[Shortage, ...], tasks: Mapping[str, PodTask]) -> None:
        first = short[0]
        message = f"Attempting to reclaim {first.threshold.resource}"
        self._context.outbox.node_warning(self._context.settings.node_name, "EvictionThresholdMet", message)
        if first.threshold.condition == DISK and (await self._free_image_space(first) or await self._free_trash(first)):
            return
        for candidate in ranking.ranked(first.threshold.condition, await self._candidates(first, tasks)):
            task = tasks.get(candidate.uid)
            if task is not None and await self._evict(first, candidate, task):
                self._context.timings.evictions[first.threshold.signal] += 1
                return
        get_logger().warning("no pods left to evict", resource=first.threshold.resource)

    async def _free_image_space(self, short: Shortage) -> bool:
        """Remove unused images. Return whether space was freed, in which case the caller measures again first."""
        now = self._context.clock.monotonic_seconds()
        if now - self._collected_at < COLLECT_SECONDS:
            return False
        freed_bytes = 0
        try:
            freed_bytes = await self._collect_images(short.missing)
        except (RuntimeUnavailable, RuntimeFailed) as error:
            get_logger().warning("failed to remove unused images", why=error.message)
        if not freed_bytes:
            self._collected_at = now
        return bool(freed_bytes)

    async def _free_trash(self, short: Shortage) -> bool:
        directory = self._image_dir if short.threshold.signal.startswith("imagefs.") else ""
        return self._evict_trash is not None and await self._evict_trash(directory)

    async def _evict(self, short: Shortage, candidate: Candidate, task: PodTask) -> bool:
        """Evict a pod and wait, with a timeout, until it is gone. Return False if it was already terminating."""
        if task.status.has_finished or task.observed.ending is not None:
            return False
        text = ranking.message(short, candidate)
        get_logger().warning("evicting pod", pod=task.name.name, namespace=task.name.namespace, why=text)
        grace_seconds = self._grace_seconds(short, task.pod)
        task.fail(EVICTED, text, grace_seconds)
        # Wait out a slow runtime, or a second pod would be evicted while the first still holds its memory.
        with trio.move_on_after(grace_seconds + limits.PODMAN_CALL_SECONDS):
            while task.observed.running():  # noqa: ASYNC110 - a short, infrequent poll
                await trio.sleep(0.2)
        with trio.move_on_after(GONE_SECONDS):
            while task.observed.sandbox is not None:  # noqa: ASYNC110 - a short, infrequent poll
                await trio.sleep(0.2)
        return True

    def _grace_seconds(self, short: Shortage, pod: Pod) -> float:
        if short.threshold.hard:
            return 0.0
        maximum = self._settings().eviction_max_pod_grace_period
        return min(sync.spec_grace_seconds(pod), DEFAULT_SOFT_GRACE_SECONDS if maximum is None else maximum)

    async def _candidates(self, short: Shortage, tasks: Mapping[str, PodTask]) -> list[Candidate]:
        """Return every running pod with its usage of the resource that is low."""
        used: dict[str, dict[str, int]] = {}
        for each in await self._context.runtime.stats.containers():
            count = each.memory_bytes if short.threshold.condition == MEMORY else each.processes
            used.setdefault(each.pod_uid, {})[each.name] = count
        candidates = []
        for uid, task in list(tasks.items()):
            if task.status.has_finished:
                continue
            amounts = used.get(uid, {})
            if short.threshold.condition == DISK:
                amounts = {}
                with task.error_boundary("a measurement of ephemeral storage"):
                    amounts = await self._storage_used(uid, task)
            candidates.append(Candidate(pod=task.pod, used=amounts))
        return candidates

    async def _storage_used(self, uid: str, task: PodTask) -> dict[str, int]:
        volumes = {"": await self._context.host.pod_bytes(uid)}
        return volumes | await container_bytes(self._context.runtime, task.observed)

    async def _locate_image_directory(self) -> None:
        if not self._image_dir:
            try:
                self._image_dir = await self._context.runtime.images.directory()
            except (RuntimeUnavailable, RuntimeFailed):
                return  # Retried on the next cycle. Until then the image file system is not monitored.

    def _settings(self) -> NodeSettings:
        return self._context.assignments().settings().spec.nodes
