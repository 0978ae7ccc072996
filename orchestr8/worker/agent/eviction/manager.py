"""Node-pressure eviction: measures the host, sets the pressure conditions, and evicts pods when necessary.

Each measurement shows the effect of the previous action. Under disk pressure, node/disk_space.py first frees what can
be made again. Then go the pods that fill the disk, the trash that has a full copy elsewhere, other large pods, and last
the trash that has none. Pods are evicted one at a time, each after the previous is gone.
thresholds.py decides which resource is low, and ranking.py picks the pod.
Source: Kubernetes, "Node-pressure Eviction".
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Mapping

import trio

from orchestr8 import limits
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.machinery import durations, quantity
from orchestr8.api.pods.pod import Pod
from orchestr8.logs import get_logger
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.eviction import ranking
from orchestr8.worker.agent.eviction.leaks import LeakDetector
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
    find_low_disk,
    hard_amount,
    signal_levels,
    thresholds,
)
from orchestr8.worker.agent.host.base import HostMeasurement
from orchestr8.worker.agent.pods import sync
from orchestr8.worker.agent.pods.observed import EVICTED
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.agent.storage.trash_keeper import TrashKeeper
from orchestr8.worker.runtime.base import RuntimeFailed, RuntimeUnavailable

CHECK_SECONDS = 2.0
GONE_SECONDS = 30.0  # how long to wait for an evicted pod's cleanup before considering the next pod
COLLECT_SECONDS = 30.0  # pause after finding nothing to free on a disk, unless it keeps filling
ONLY_COPY_SECONDS = 60.0  # how long nothing else must have been left to free before data is lost for good
_NEAR_LIMIT_BYTES = 1 << 30  # this close to the allocatable memory, the host's usage is too rough a bound


class EvictionManager:
    """Measures the host and evicts pods when a resource runs low.

    ``allocatable()`` returns the node's allocatable resources. ``collect(shortage)`` returns whether it has freed disk
    space. ``on_change`` is called when the pressure conditions change, and when ``low_disk`` is set or cleared.
    """

    def __init__(
        self,
        context: AgentContext,
        allocatable: Callable[[], Mapping[str, str]],
        collect: Callable[[Shortage], Awaitable[bool]],
        on_change: Callable[[], None],
        trash: TrashKeeper,
    ) -> None:
        self._context = context
        self._allocatable = allocatable
        self._collect = collect
        self._on_change = on_change
        self._trash = trash
        self._pressure: Pressure = NO_PRESSURE
        self._configured: NodeSettings | None = None  # the settings that the next two values were derived from
        self._thresholds: tuple[Threshold, ...] = ()
        self._allocatable_bytes = 0
        self._leaks = LeakDetector(context)
        self._measured: HostMeasurement | None = None
        self.image_dir = ""
        self.low_disk: Shortage | None = None
        self.smallest_disk_bytes = context.facts.storage_bytes
        self._retries: dict[str, tuple[float, int]] = {}  # by signal: the time, or else the level, that ends a pause
        self._stuck_since: dict[str, float] = {}  # by signal: since when only an only copy of data is left to free

    @property
    def conditions(self) -> frozenset[str]:
        return self._pressure.conditions

    @property
    def is_below_disk_threshold(self) -> bool:
        return any(each.threshold.condition == DISK for each in self._pressure.shortages)

    def directory_of(self, short: Shortage) -> str:
        """Return a directory on the disk that is short, or "" for the node's own."""
        return self.image_dir if short.threshold.signal.startswith("imagefs.") else ""

    def refusal(self, pod: Pod) -> str:
        """Return why a new pod cannot be admitted now, or "" if it can."""
        # Nothing replaces a rejected build pod, so it does not wait for the condition's transition period.
        has_room = BUILD_LABEL in pod.metadata.labels and not self.is_below_disk_threshold
        return ranking.refusal_reason(pod, self.conditions - {DISK} if has_room else self.conditions)

    async def run(self, tasks: Mapping[str, PodTask]) -> None:
        """Periodically measure the host and reclaim resources. ``tasks`` maps pod UIDs to their tasks."""
        await self._leaks.load()
        while True:
            await self._locate_image_directory()
            await self.measure()
            signals = {each.threshold.signal for each in self._pressure.shortages}
            self._stuck_since = {signal: since for signal, since in self._stuck_since.items() if signal in signals}
            for short in self._pressure.shortages:
                try:
                    if await self._reclaim(short, tasks):
                        self._stuck_since.clear()
                        break
                except (RuntimeUnavailable, RuntimeFailed) as error:
                    get_logger().warning("failed to reclaim resources", why=error.message)
            await self._follow_memory(tasks)
            await trio.sleep_until(next_tick(CHECK_SECONDS))

    async def measure(self) -> None:
        """Take one measurement and update the pressure conditions. A failed measurement changes nothing."""
        settings = self._settings()
        if settings is not self._configured:
            self._thresholds = thresholds(settings)
            self._allocatable_bytes = quantity.memory_bytes(self._allocatable()["memory"])
            self._configured = settings
        try:
            measured = await self._context.host.measure(self.image_dir)
        except OSError as error:
            get_logger().error("failed to measure the host", why=str(error))
            return
        self._measured = measured
        period = settings.eviction_pressure_transition_period
        levels = signal_levels(measured) | await self._allocatable_memory_level(measured)
        before = self.conditions
        was_low = self.low_disk is not None
        self.low_disk = find_low_disk(self._thresholds, levels)
        self.smallest_disk_bytes = min(measured.node.total_bytes, measured.images.total_bytes)
        self._pressure = advance(
            self._pressure,
            self._thresholds,
            levels,
            self._context.clock.monotonic_seconds(),
            transition_seconds=durations.parse_seconds(period) if period is not None else None,
        )
        if self.conditions != before:
            get_logger().warning("node pressure conditions changed", before=sorted(before), now=sorted(self.conditions))
        if self.conditions != before or was_low != (self.low_disk is not None):
            self._on_change()

    async def spare_memory(self) -> int:
        """Return how many more bytes the pods can use before one is evicted. This is measured afresh."""
        measured = await self._context.host.measure(self.image_dir)
        margin = hard_amount(self._settings(), "memory.available", measured.memory_bytes)
        spare, used = measured.memory_available_bytes - margin, measured.memory_used_bytes
        if self._allocatable_bytes - used < min(spare, _NEAR_LIMIT_BYTES):
            with contextlib.suppress(RuntimeUnavailable, RuntimeFailed):
                used = sum(each.memory_bytes for each in await self._context.runtime.stats.containers())
        return min(spare, self._allocatable_bytes - used)

    async def _follow_memory(self, tasks: Mapping[str, PodTask]) -> None:
        if (measured := self._measured) is not None:
            margin = hard_amount(self._settings(), "memory.available", measured.memory_bytes)
            limit = min(self._allocatable_bytes + margin, measured.memory_bytes)
            with contextlib.suppress(RuntimeUnavailable, RuntimeFailed):  # the node's conditions report these
                await self._leaks.update(tasks, measured.memory_used_bytes, limit)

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

    async def _reclaim(self, short: Shortage, tasks: Mapping[str, PodTask]) -> bool:
        """Take one step against a shortage, and return whether there was one."""
        threshold = short.threshold
        now = self._context.clock.monotonic_seconds()
        retry_at, retry_below = self._retries.get(threshold.signal, (now, 0))
        if now < retry_at and short.level.available >= retry_below:
            return False
        message = f"Attempting to reclaim {threshold.resource}"
        self._context.outbox.node_warning(self._context.settings.node_name, "EvictionThresholdMet", message)
        is_disk = threshold.condition == DISK
        if is_disk and await self._collect(short):
            return True
        candidates = ranking.worth_evicting(short, await self._candidates(short, tasks))
        await self.measure()  # if the kernel has killed the culprit meanwhile, only its neighbours are left
        if all(each.threshold != threshold for each in self._pressure.shortages):
            return False
        if is_disk and (redundant := await self._trash.find_redundant(self.directory_of(short))):
            culprits = [each for each in candidates if ranking.fills_disk(short, each)]
            if await self._evict_first(short, culprits, tasks) or await self._trash.evict(redundant):
                return True
        if await self._evict_first(short, candidates, tasks) or (is_disk and await self._evict_only_copy(short)):
            return True
        get_logger().warning("no pod is worth evicting", resource=threshold.resource)
        if is_disk:
            retry_below = short.level.available - ranking.meaningful_amount(short)
            self._retries[threshold.signal] = (now + COLLECT_SECONDS, retry_below)
        return False

    async def _evict_only_copy(self, short: Shortage) -> bool:
        """Wait first, so that an evicted pod's files are gone, and a pod that keeps writing has become a candidate."""
        now = self._context.clock.monotonic_seconds()
        if now - self._stuck_since.setdefault(short.threshold.signal, now) < ONLY_COPY_SECONDS:
            return False
        missing, counts_inodes = (
            short.threshold.missing(short.level, reclaiming=False),
            short.threshold.resource == "inodes",
        )
        entry = await self._trash.find_only_copy(self.directory_of(short), missing, counts_inodes=counts_inodes)
        return entry is not None and await self._trash.evict(entry)

    async def _evict_first(self, short: Shortage, candidates: list[Candidate], tasks: Mapping[str, PodTask]) -> bool:
        threshold = short.threshold
        for candidate in ranking.ranked(threshold.condition, candidates):
            task = tasks.get(candidate.uid)
            if task is not None and await self._evict(short, candidate, task):
                self._context.timings.evictions[threshold.signal] += 1
                return True
        return False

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
        containers = await self._context.runtime.stats.containers()
        self._leaks.record(containers)
        for each in containers:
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
            suspect = self._leaks.suspect_bytes(task) if short.threshold.condition == MEMORY else 0
            candidates.append(Candidate(pod=task.pod, used=amounts, suspect_bytes=suspect))
        return candidates

    async def _storage_used(self, uid: str, task: PodTask) -> dict[str, int]:
        volumes = {"": await self._context.host.pod_bytes(uid)}
        return volumes | await container_bytes(self._context.runtime, task.observed)

    async def _locate_image_directory(self) -> None:
        if not self.image_dir:
            try:
                self.image_dir = await self._context.runtime.images.directory()
            except (RuntimeUnavailable, RuntimeFailed):
                return  # Retried on the next cycle. Until then the image file system is not monitored.

    def _settings(self) -> NodeSettings:
        return self._context.assignments().settings().spec.nodes
