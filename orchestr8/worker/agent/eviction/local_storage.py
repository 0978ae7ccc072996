"""Evicts pods that exceed their ephemeral storage limits.

Usage includes the containers' writable layers, their logs, and volumes on the node's disk; memory has its own limits.
Measuring walks the disk, so only pods with a limit are checked, and infrequently. A pod can therefore exceed its limit
between checks. Source: Kubernetes, "Local ephemeral storage", "emptyDir" (sizeLimit).
"""

from __future__ import annotations

from collections.abc import Mapping

import trio

from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.quantity import format_bytes
from orchestr8.api.pods.pod import Container, Pod
from orchestr8.logs import get_logger
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.pods.observed import EVICTED, ObservedPod
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.runtime.base import Runtime, RuntimeFailed, RuntimeUnavailable

CHECK_SECONDS = 10.0
GRACE_SECONDS = 1.0  # same as Kubernetes
_RESOURCE = "ephemeral-storage"


def is_limited(pod: Pod) -> bool:
    """Return whether the pod has any ephemeral storage limit."""
    return bool(_volume_limits(pod)) or any(_limit(container) for container in pod.spec.init_and_main_containers)


def exceeded_limit(pod: Pod, containers: Mapping[str, int], volumes: Mapping[str, int]) -> str:
    """Return the eviction message, or "" if the pod is within its limits. Both mappings hold disk bytes by name."""
    for name, limit in _volume_limits(pod).items():
        if volumes.get(name, 0) > limit:
            return f'Usage of EmptyDir volume "{name}" exceeds the limit "{format_bytes(limit)}".'
    total = _pod_limit(pod)
    if total and sum(containers.values()) + sum(volumes.values()) > total:
        return f"Pod ephemeral local storage usage exceeds the total limit of containers {format_bytes(total)}."
    for container in pod.spec.init_and_main_containers:
        limit = _limit(container)
        if limit and containers.get(container.name, 0) > limit:
            return f"Container {container.name} exceeded its local ephemeral storage limit {format_bytes(limit)!r}."
    return ""


class LocalStorageEviction:
    """Evicts pods that exceed their ephemeral storage limits."""

    def __init__(self, host: Host, runtime: Runtime) -> None:
        self._host = host
        self._runtime = runtime

    async def run(self, tasks: Mapping[str, PodTask]) -> None:
        """Periodically check the pods that have a limit. ``tasks`` maps pod UIDs to their tasks."""
        while True:
            await trio.sleep_until(next_tick(CHECK_SECONDS))
            for uid, task in list(tasks.items()):
                with task.error_boundary("a measurement of ephemeral storage"):
                    if not is_limited(task.pod) or not task.observed.running():
                        continue
                    try:
                        why = await self._check(uid, task)
                    except (RuntimeUnavailable, RuntimeFailed) as error:
                        get_logger().info("failed to measure a pod's ephemeral storage usage", why=error.message)
                        continue
                    if why:
                        task.fail(EVICTED, why, GRACE_SECONDS)

    async def _check(self, uid: str, task: PodTask) -> str:
        containers = await container_bytes(self._runtime, task.observed)
        return exceeded_limit(task.pod, containers, await self._host.volume_bytes(uid))


async def container_bytes(runtime: Runtime, observed: ObservedPod) -> dict[str, int]:
    """Return each container's disk usage: the writable layers and logs of all its attempts."""
    amounts: dict[str, int] = {}
    for name, attempts in observed.containers.items():
        for state in attempts:
            storage = await runtime.stats.storage(state.id)
            amounts[name] = amounts.get(name, 0) + storage.writable_bytes + storage.log_bytes
    return amounts


def _limit(container: Container) -> int:
    """Return the container's limit in bytes, or 0 if it has none."""
    limits = container.resources.limits if container.resources else {}
    return quantity.memory_bytes(limits.get(_RESOURCE, "0"))


def _pod_limit(pod: Pod) -> int:
    """Return the largest sum of limits among containers that run at the same time."""
    sidecars = sum(_limit(container) for container in pod.spec.init_containers if container.is_sidecar)
    total = sidecars + sum(_limit(container) for container in pod.spec.containers)
    return max(total, *(sidecars + _limit(each) for each in pod.spec.init_containers if not each.is_sidecar), 0)


def _volume_limits(pod: Pod) -> dict[str, int]:
    """Return the size limits of disk-backed emptyDir volumes. A memory-backed one cannot exceed its limit."""
    return {
        volume.name: quantity.memory_bytes(volume.empty_dir.size_limit)
        for volume in pod.spec.volumes
        if volume.empty_dir is not None and volume.empty_dir.size_limit and volume.empty_dir.medium != "Memory"
    }
