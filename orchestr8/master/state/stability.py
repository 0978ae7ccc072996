"""Decide when a started pod has stayed up for long enough to report success.

Without a readiness probe, a container that crashes at its start is ready for a moment. The time is counted from when
the master first sees a container run, because the worker's clock may differ.
"""

from __future__ import annotations

from collections.abc import Iterable

import trio

from orchestr8.api.pods.pod import ContainerStatus, Pod

_STABLE_SECONDS = 3.0


class StabilityWatch:
    """Call ``observe`` at each poll, with all awaited pods, so that their waits overlap."""

    def __init__(self) -> None:
        self._running_since: dict[tuple[str, str, int], float] = {}

    def observe(self, pods: Iterable[Pod]) -> None:
        for pod in pods:
            for each in filter(_is_running, pod.status.container_statuses):
                self._running_since.setdefault((pod.metadata.uid, each.name, each.restart_count), trio.current_time())

    def running_seconds(self, pod: Pod, status: ContainerStatus) -> float:
        since = self._running_since.get((pod.metadata.uid, status.name, status.restart_count))
        return trio.current_time() - since if since is not None and _is_running(status) else 0

    def is_stable(self, pod: Pod) -> bool:
        unprobed = {each.name for each in pod.spec.containers if not each.readiness_probe}
        return all(
            has_succeeded(each) or self.running_seconds(pod, each) >= _STABLE_SECONDS
            for each in pod.status.container_statuses
            if each.name in unprobed
        )


def has_succeeded(status: ContainerStatus) -> bool:
    return bool(status.state and status.state.terminated and status.state.terminated.exit_code == 0)


def _is_running(status: ContainerStatus) -> bool:
    return bool(status.state and status.state.running)
