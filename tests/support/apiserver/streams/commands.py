"""Builders of running pods for tests of logs, exec and attach."""

from __future__ import annotations

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.container import Container
from orchestr8.api.pods.pod import ContainerState, ContainerStateRunning, ContainerStatus, Pod, PodSpec, PodStatus


def running(name: str) -> ContainerStatus:
    return ContainerStatus(name=name, container_id="podman://1", state=ContainerState(running=ContainerStateRunning()))


def pod(
    *names: str,
    node: str | None = "w1",
    phase: str = "Running",
    statuses: tuple[ContainerStatus, ...] | None = None,
    annotations: dict[str, str] | None = None,
) -> Pod:
    names = names or ("main",)
    return Pod(
        metadata=ObjectMeta(name="p", namespace="x", uid="u-1", annotations=annotations or {}),
        spec=PodSpec(containers=tuple(Container(name=name) for name in names), node_name=node),
        status=PodStatus(phase=phase, container_statuses=tuple(map(running, names)) if statuses is None else statuses),
    )
