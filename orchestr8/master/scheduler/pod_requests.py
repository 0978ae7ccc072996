"""Compute a pod's effective resource requests, including during a resize. Pure.

Source: Kubernetes, "Resource Management for Pods and Containers", "Resize CPU and Memory Resources".
"""

from __future__ import annotations

import msgspec

from orchestr8.api.machinery.quantity import cpu_millis, memory_bytes
from orchestr8.api.pods import resources as pod_resources
from orchestr8.api.pods.host_ports import HostPort, host_ports
from orchestr8.api.pods.pod import Container, ContainerStatus, Pod, PodStatus, ResourceRequirements

_POD_LEVEL = ""  # the container name used for pod-level resources


class PodRequests(msgspec.Struct, frozen=True):
    """A pod's effective requests, in millicores, bytes and counts."""

    cpu_millis: int = 0
    memory_bytes: int = 0
    storage_bytes: int = 0
    extended: tuple[tuple[str, int], ...] = ()
    ports: tuple[HostPort, ...] = ()
    volume_bytes: int = 0
    thin_volume_bytes: int = 0  # the same on a node with thin volumes


def pod_requests(pod: Pod) -> PodRequests:
    """Return the peak requests of the pod's containers, or its pod-level requests, plus its overhead."""
    spec, allocated = pod.spec, allocated_beyond_spec(pod)
    peak = pod_resources.peak_amounts(spec, lambda container: _requests(container, allocated))
    pod_level = spec.resources.requests if spec.resources is not None else {}
    peak |= {name: resource_amount(name, pod_level[name]) for name in ("cpu", "memory") if name in pod_level}
    peak |= {resource: amount for name, resource, amount in allocated if name == _POD_LEVEL}
    pod_resources.add(peak, {name: resource_amount(name, text) for name, text in spec.overhead.items()})
    return PodRequests(
        peak.pop("cpu", 0),
        peak.pop("memory", 0),
        peak.pop("ephemeral-storage", 0),
        tuple(sorted((name, amount) for name, amount in peak.items() if amount and name != "pods")),
        host_ports(pod),
    )


def allocated_beyond_spec(pod: Pod) -> tuple[tuple[str, str, int], ...]:
    """Return the allocations that still exceed the spec's requests while a resize is in progress.

    Each entry is (container, resource, amount), with "" as the container for pod-level resources. If the resize is
    infeasible, the allocation counts instead of the request, even if it is smaller.
    """
    statuses: list[tuple[str, ContainerStatus | PodStatus]] = [(_POD_LEVEL, pod.status)]
    statuses += [(each.name, each) for each in (*pod.status.container_statuses, *pod.status.init_container_statuses)]
    if not any(status.allocated_resources for _, status in statuses):
        return ()
    containers = (*pod.spec.containers, *pod.spec.init_containers)
    requested = {_POD_LEVEL: _parse_requests(pod.spec.resources)} | {
        each.name: _parse_requests(each.resources) for each in containers
    }
    pending_reasons = [condition.reason for condition in pod.status.conditions if condition.type == "PodResizePending"]
    allocated = []
    for container, status in statuses:
        desired = requested.get(container, {})
        actual = status.resources.requests if status.resources is not None else {}
        for name, text in status.allocated_resources.items():
            amount = max(resource_amount(name, text), resource_amount(name, actual.get(name, "0")))
            if amount > desired.get(name, 0) or ("Infeasible" in pending_reasons and amount != desired.get(name, 0)):
                allocated.append((container, name, amount))
    return tuple(allocated)


def _requests(container: Container, allocated: tuple[tuple[str, str, int], ...]) -> dict[str, int]:
    requests = _parse_requests(container.resources)
    return requests | {resource: amount for name, resource, amount in allocated if name == container.name}


def _parse_requests(resources: ResourceRequirements | None) -> dict[str, int]:
    return (
        {name: resource_amount(name, text) for name, text in resources.requests.items()}
        if resources is not None
        else {}
    )


def resource_amount(name: str, text: str) -> int:
    """Return CPU in millicores and other resources in bytes or units. An invalid quantity counts as 0."""
    try:
        return cpu_millis(text) if name == "cpu" else memory_bytes(text)
    except ValueError:
        return 0
