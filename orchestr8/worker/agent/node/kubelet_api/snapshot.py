"""Measures the node and its running pods for one kubelet API response."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec
import trio

from orchestr8.api.machinery import quantity
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import ClaimUse, claims_of
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.rpc.methods.nodes import NodeUsage
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host import accounting
from orchestr8.worker.agent.host.accounting import GroupCounts, Interface, OwnProcess
from orchestr8.worker.agent.host.base import FileSystem, HostMeasurement
from orchestr8.worker.agent.host.measure import file_system
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.isolation import run_isolated
from orchestr8.worker.agent.plugins.manager import PluginManager
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.runtime.base import ContainerPhase, ContainerStats, ContainerStorage, RuntimeContainer

_VOLUME_SECONDS = 2.0  # statvfs hangs on a share whose server is down
_STORAGE_SECONDS = 60.0  # how long disk usage, which requires a file walk, is cached


class ContainerSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """A running container. ``cpu_nanocores`` is its recent CPU rate, or None if that is not known yet."""

    state: RuntimeContainer
    stats: ContainerStats
    counts: GroupCounts
    cpu_nanocores: int | None
    memory_limit_bytes: int


class ClaimSnapshot(msgspec.Struct, frozen=True):
    """The file system of a claim that the pod mounts as ``volume``."""

    volume: str
    claim: str
    file_system: FileSystem


class PodSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """A pod with a running sandbox. ``phases`` covers all of its containers, running or not."""

    pod: Pod
    started_at: dt.datetime
    sandbox_id: str
    containers: tuple[ContainerSnapshot, ...]
    phases: tuple[ContainerPhase, ...]
    interfaces: tuple[Interface, ...]


class NodeSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """The node and its pods at one point in time."""

    name: str
    at: dt.datetime
    cpu_count: int
    cpu_nanocores: int | None
    host: HostMeasurement
    process: OwnProcess
    pods: tuple[PodSnapshot, ...]


class StorageSnapshot(msgspec.Struct, frozen=True):
    """Disk usage of containers by ID, and of volumes by pod UID and volume name."""

    containers: Mapping[str, ContainerStorage]
    volumes: Mapping[str, Mapping[str, int]]


class SnapshotTaker:
    """Takes snapshots. ``usage()`` returns the latest report of usage.py, which has the CPU rates, or None.

    Methods raise runtime errors and OSError.
    """

    def __init__(
        self,
        context: AgentContext,
        tasks: Mapping[str, PodTask],
        plugins: PluginManager,
        usage: Callable[[], NodeUsage | None],
    ) -> None:
        self._context = context
        self._tasks = tasks
        self._plugins = plugins
        self._usage = usage
        self._image_dir = ""
        self._storage_lock = trio.Lock()
        self._storage = StorageSnapshot({}, {})
        self._storage_until = float("-inf")

    async def node(self) -> NodeSnapshot:
        context, usage = self._context, self._usage()
        self._image_dir = self._image_dir or await context.runtime.images.directory()
        stats = {each.id: each for each in await context.runtime.stats.containers()}
        at, host = context.clock.now(), await context.host.measure(self._image_dir)
        measured = usage.pods if usage else ()
        rates = {(pod.uid, each.name): each.cpu_nanocores for pod in measured for each in pod.containers}
        observed = [(task.allocated_pod, task.status.start_time, task.observed) for task in self._tasks.values()]

        def read() -> NodeSnapshot:
            pods = []
            for pod, started_at, seen in observed:
                if seen.sandbox is None or not seen.sandbox.netns:
                    continue
                states = [attempts[-1] for attempts in seen.containers.values() if attempts]
                running = [_container_snapshot(pod, each, stats[each.id], rates) for each in states if each.id in stats]
                pods.append(
                    PodSnapshot(
                        pod=pod,
                        started_at=started_at or seen.sandbox.created_at,
                        sandbox_id=seen.sandbox.id,
                        containers=tuple(running),
                        phases=tuple(each.phase for each in states),
                        interfaces=next(filter(None, (accounting.interfaces(each.pid) for each in states)), ()),
                    )
                )
            return NodeSnapshot(
                name=context.settings.node_name,
                at=at,
                cpu_count=context.facts.cpu_count,
                cpu_nanocores=usage.cpu_nanocores if usage else None,
                host=host,
                process=accounting.own_process(),
                pods=tuple(pods),
            )

        return await trio.to_thread.run_sync(read)

    async def claims(self) -> Mapping[str, list[ClaimSnapshot]]:
        """Return the mounted claims by pod UID, omitting any that could not be measured in time."""
        mounted = [
            (uid, use, path)
            for uid, task in self._tasks.items()
            for use in claims_of(task.pod)
            if (path := task.observed.paths.get(use.volume))
        ]
        found: dict[str, list[ClaimSnapshot]] = {}

        async def measure(uid: str, use: ClaimUse, path: str) -> None:
            with ErrorBoundary("a volume measurement", uid=uid, volume=use.volume):
                if (measured := await self._measure_volume(path)) is not None:
                    found.setdefault(uid, []).append(ClaimSnapshot(use.volume, use.claim, measured))

        with trio.move_on_after(_VOLUME_SECONDS):
            async with trio.open_nursery() as nursery:
                for each in mounted:
                    nursery.start_soon(measure, *each)
        return {uid: sorted(claims, key=lambda each: each.volume) for uid, claims in found.items()}

    async def _measure_volume(self, path: str) -> FileSystem | None:
        if self._plugins.running is not None and path.startswith(f"{self._context.settings.kubelet_dir}/"):
            return await self._plugins.running.csi.measure(path)
        with suppress(VolumeFailed):
            return await run_isolated(path, _VOLUME_SECONDS, file_system, Path(path))
        return None

    async def storage(self, node: NodeSnapshot) -> StorageSnapshot:
        """Return the pods' disk usage, cached for up to a minute."""
        context = self._context
        async with self._storage_lock:
            if self._storage_until <= trio.current_time():
                ids = [each.state.id for pod in node.pods for each in pod.containers]
                uids = [each.pod.metadata.uid for each in node.pods]
                self._storage = StorageSnapshot(
                    {id_: await context.runtime.stats.storage(id_) for id_ in ids},
                    {uid: await context.host.volume_bytes(uid) for uid in uids},
                )
                self._storage_until = trio.current_time() + _STORAGE_SECONDS
        return self._storage


def _container_snapshot(
    pod: Pod, state: RuntimeContainer, stats: ContainerStats, rates: Mapping[tuple[str, str], int]
) -> ContainerSnapshot:
    resources = next((each.resources for each in pod.spec.init_and_main_containers if each.name == state.name), None)
    return ContainerSnapshot(
        state=state,
        stats=stats,
        counts=accounting.group_counts(state.pid),
        cpu_nanocores=rates.get((pod.metadata.uid, state.name)),
        memory_limit_bytes=quantity.memory_bytes(resources.limits.get("memory", "0") if resources else "0"),
    )
