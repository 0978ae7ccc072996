"""Evicts pods that write more to the node's disk than their limits of local storage allow.

Counted are what containers wrote into their own file systems, their logs, and volumes on the node's disk; memory has
limits of its own. The disk is walked, so only pods that have a limit are looked at, and not often: what is written in
between is the price. Source: Kubernetes, "Local ephemeral storage", "emptyDir" (sizeLimit).
"""

from __future__ import annotations

from collections.abc import Mapping

import trio

from orchestr8.api import quantity
from orchestr8.api.pods.pod import Container, Pod
from orchestr8.logs import get_logger
from orchestr8.wakeup import next_tick
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.pods.observed import EVICTED, ObservedPod
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.runtime.base import Runtime, RuntimeFailed, RuntimeUnavailable

LOOK_SECONDS = 10.0
GRACE_SECONDS = 1.0  # as long as in Kubernetes
_RESOURCE = "ephemeral-storage"


def is_limited(pod: Pod) -> bool:
    """Return whether the pod has any limit of local storage."""
    return bool(_volume_limits(pod)) or any(_limit(container) for container in pod.spec.init_and_main_containers)


def exceeded_limit(pod: Pod, containers: Mapping[str, int], volumes: Mapping[str, int]) -> str:
    """Return why the pod must end; empty: it keeps its limits. ``containers``, ``volumes``: name -> bytes on the
    disk."""
    for name, limit in _volume_limits(pod).items():
        if volumes.get(name, 0) > limit:
            return f'Usage of EmptyDir volume "{name}" exceeds the limit "{_text(limit)}".'
    total = _pod_limit(pod)
    if total and sum(containers.values()) + sum(volumes.values()) > total:
        return f"Pod ephemeral local storage usage exceeds the total limit of containers {_text(total)}."
    for container in pod.spec.init_and_main_containers:
        limit = _limit(container)
        if limit and containers.get(container.name, 0) > limit:
            return f"Container {container.name} exceeded its local ephemeral storage limit {_text(limit)!r}."
    return ""


class LocalStorageEviction:
    """Ends pods that exceed their limits of local storage."""

    def __init__(self, host: Host, runtime: Runtime) -> None:
        self._host = host
        self._runtime = runtime

    async def run(self, tasks: Mapping[str, PodTask]) -> None:
        """Look at the pods that have a limit, for ever. ``tasks``: uid -> task of each pod here."""
        while True:
            await trio.sleep_until(next_tick(LOOK_SECONDS))
            for uid, task in list(tasks.items()):
                if not is_limited(task.pod) or not task.observed.running():
                    continue
                try:
                    why = await self._check(uid, task)
                except (RuntimeUnavailable, RuntimeFailed) as error:
                    get_logger().info("what a pod has written is not known at the moment", why=error.message)
                    continue
                if why:
                    task.fail(EVICTED, why, GRACE_SECONDS)

    async def _check(self, uid: str, task: PodTask) -> str:
        containers = await container_bytes(self._runtime, task.observed)
        return exceeded_limit(task.pod, containers, await self._host.volume_bytes(uid))


async def container_bytes(runtime: Runtime, observed: ObservedPod) -> dict[str, int]:
    """Return by container what its attempts have on the disk: their own files and their logs."""
    amounts: dict[str, int] = {}
    for name, attempts in observed.containers.items():
        for state in attempts:
            storage = await runtime.stats.storage(state.id)
            amounts[name] = amounts.get(name, 0) + storage.writable_bytes + storage.log_bytes
    return amounts


def _limit(container: Container) -> int:
    """Return the container's limit in bytes; 0: none."""
    limits = container.resources.limits if container.resources else {}
    return quantity.memory_bytes(limits.get(_RESOURCE, "0"))


def _pod_limit(pod: Pod) -> int:
    """Return the sum of the containers' limits, counting as many containers as run at one time."""
    beside = sum(_limit(container) for container in pod.spec.init_containers if container.is_sidecar)
    together = beside + sum(_limit(container) for container in pod.spec.containers)
    return max(together, *(beside + _limit(each) for each in pod.spec.init_containers if not each.is_sidecar), 0)


def _volume_limits(pod: Pod) -> dict[str, int]:
    """Return the limits of the emptyDir volumes on the disk; one in memory is as large as its limit."""
    return {
        volume.name: quantity.memory_bytes(volume.empty_dir.size_limit)
        for volume in pod.spec.volumes
        if volume.empty_dir is not None and volume.empty_dir.size_limit and volume.empty_dir.medium != "Memory"
    }


def _text(amount: int) -> str:
    return quantity.format_bytes(amount)
