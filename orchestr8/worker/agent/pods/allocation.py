"""Decides whether this node can admit a new pod or resize a running one. Pure.

Admission uses the kubelet's checks, order and messages. The scheduler never assigns a pod that does not fit, but a pod
can bypass it with nodeName ("Assigning Pods to Nodes").

To resize a pod, the node first *allocates* the new resources and only then updates the containers. A resize is Deferred
if it exceeds the free resources, and Infeasible if it exceeds the node's capacity; either way the pod keeps its current
resources. Source: Kubernetes, "Resize CPU and Memory Resources assigned to Containers".
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import quantity
from orchestr8.api.pods import resources
from orchestr8.api.pods.confinement import forbidden_sysctls
from orchestr8.api.pods.host_ports import host_ports, is_taken
from orchestr8.api.pods.matching import NodeLabels, term_matches
from orchestr8.api.pods.pod import Container, ContainerStatus, Pod, PodStatus, ResourceRequirements
from orchestr8.api.well_known import HOSTNAME_LABEL

RESIZABLE = ("cpu", "memory")

POD_LEVEL = ""  # the key for pod-level resources, used in place of a container name

# Allocated resources by container name. POD_LEVEL is present only if the pod has pod-level resources.
AllocatedResources = Mapping[str, ResourceRequirements]
ResourceAmounts = Mapping[str, int]  # CPU in millicores, memory in bytes
_UNITS_NANOS = {"cpu": 10**6}  # CPU is shown in millicores, everything else in whole units
_WHOLE_NANOS = 10**9


class ResizeDecision(msgspec.Struct, frozen=True, kw_only=True):
    """The decision on a resize.

    ``allocated`` is the pod's allocation from now on. ``reason`` is Deferred, Infeasible, or "" if the resize was
    granted.
    """

    allocated: AllocatedResources
    reason: str = ""
    message: str = ""


def initial_allocation(pod: Pod) -> AllocatedResources:
    """Return the allocation of a pod that is new to this agent: from its status if present, else from its spec."""
    statuses = {status.name: status for status in (*pod.status.init_container_statuses, *pod.status.container_statuses)}
    reported: dict[str, ContainerStatus | PodStatus] = {**statuses, POD_LEVEL: pod.status}
    return {
        name: _reported_or_requested(requested, reported.get(name))
        for name, requested in requested_resources(pod).items()
    }


def requested_resources(pod: Pod) -> AllocatedResources:
    pod_level = {} if pod.spec.resources is None else {POD_LEVEL: pod.spec.resources}
    return {
        container.name: container.resources or ResourceRequirements() for container in pod.spec.init_and_main_containers
    } | pod_level


def with_allocation(pod: Pod, sizes: AllocatedResources) -> Pod:
    """Return the pod with its desired resources replaced by the allocated ones."""
    spec = msgspec.structs.replace(
        pod.spec,
        containers=tuple(_with_resources(container, sizes) for container in pod.spec.containers),
        init_containers=tuple(_with_resources(container, sizes) for container in pod.spec.init_containers),
        resources=sizes.get(POD_LEVEL, pod.spec.resources),
    )
    return msgspec.structs.replace(pod, spec=spec)


def decide_resize(
    pod: Pod, sizes: AllocatedResources, others: Iterable[ResourceAmounts], allocatable: Mapping[str, str]
) -> ResizeDecision:
    """Decide whether the pod's desired resources fit. ``others`` holds the allocations of the node's other pods."""
    requested = requested_resources(pod)
    before, after, taken = requests(pod, sizes), requests(pod, requested), list(others)
    for resource in RESIZABLE:
        if after[resource] <= before[resource]:
            continue
        capacity = _amount(resource, allocatable.get(resource, "0"))
        used = sum(each[resource] for each in taken)
        text = _format_amounts(resource, after[resource], used, capacity)
        if after[resource] > capacity:
            return ResizeDecision(
                allocated=sizes, reason="Infeasible", message=f"Node didn't have enough capacity: {text}"
            )
        if after[resource] + used > capacity:
            return ResizeDecision(
                allocated=sizes, reason="Deferred", message=f"Node didn't have enough resource: {text}"
            )
    return ResizeDecision(allocated=requested)


def requests(pod: Pod, sizes: AllocatedResources) -> dict[str, int]:
    """Return the pod-level requests where set, and otherwise the sum over the long-running containers."""
    long_running = [each for each in pod.spec.init_containers if each.is_sidecar] + list(pod.spec.containers)
    amounts = {
        resource: sum(_amount(resource, sizes[each.name].requests.get(resource, "0")) for each in long_running)
        for resource in RESIZABLE
    }
    pod_level = sizes[POD_LEVEL].requests if POD_LEVEL in sizes else {}
    return amounts | {
        resource: _amount(resource, pod_level[resource]) for resource in RESIZABLE if resource in pod_level
    }


def needs_restart(pod: Pod, container: Container, applied: ResourceRequirements, bounds: ResourceRequirements) -> bool:
    """Return whether the resize policy of a changed resource requires a container restart.

    A container without its own limit inherits the pod's.
    """
    before = _with_limits_of(bounds, applied)
    after = _with_limits_of(pod.spec.resources or ResourceRequirements(), container.resources or ResourceRequirements())
    policies = {policy.resource_name: policy.restart_policy for policy in container.resize_policy}
    return any(policies.get(name) == "RestartContainer" and _differs(name, before, after) for name in RESIZABLE)


def _with_limits_of(pod_level: ResourceRequirements, own: ResourceRequirements) -> ResourceRequirements:
    return msgspec.structs.replace(own, limits=pod_level.limits | own.limits)


def is_outdated(pod: Pod, container: Container, applied: ResourceRequirements, bounds: ResourceRequirements) -> bool:
    """Return whether a container's or its pod's allocation has yet to be applied. For the arguments see ObservedPod."""
    return differs(container.resources, applied) or differs(pod.spec.resources, bounds)


def differs(resources: ResourceRequirements | None, applied: ResourceRequirements) -> bool:
    return any(_differs(name, resources or ResourceRequirements(), applied) for name in RESIZABLE)


def _format_amounts(resource: str, requested: int, used: int, capacity: int) -> str:
    return f"{resource}, requested: {requested}, used: {used}, capacity: {capacity}"


def _differs(name: str, first: ResourceRequirements, second: ResourceRequirements) -> bool:
    return any(
        _amount(name, one.get(name, "0")) != _amount(name, other.get(name, "0"))
        for one, other in ((first.requests, second.requests), (first.limits, second.limits))
    )


def _reported_or_requested(
    requested: ResourceRequirements, status: ContainerStatus | PodStatus | None
) -> ResourceRequirements:
    if status is None or status.resources is None:
        return requested
    return msgspec.structs.replace(
        requested,
        requests={**requested.requests, **status.resources.requests, **status.allocated_resources},
        limits={**requested.limits, **status.resources.limits},
    )


def _with_resources(container: Container, sizes: AllocatedResources) -> Container:
    size = sizes.get(container.name, container.resources)
    return container if size == container.resources else msgspec.structs.replace(container, resources=size)


def _amount(resource: str, text: str) -> int:
    return quantity.cpu_millis(text) if resource == "cpu" else quantity.memory_bytes(text)


def refusal(pod: Pod, others: Sequence[Pod], offered: Mapping[str, str], node: Node | None) -> tuple[str, str]:
    """Return the reason and message for rejecting the pod, or two empty strings to admit it.

    ``offered`` holds the allocatable resources, including devices. ``node`` is the masters' copy of this node; older
    masters send it without labels.
    """
    if pod.spec.os is not None and pod.spec.os.name != "linux":
        return "PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS"
    if forbidden := forbidden_sysctls(pod.metadata, pod.spec):
        return "SysctlForbidden", f'forbidden sysctl: "{forbidden[0]}" not allowlisted'
    if shortage := _insufficient_resource(pod, others, offered):
        return shortage
    if node is not None and HOSTNAME_LABEL in node.metadata.labels and not _matches_node(pod, node):
        return _predicate_failed("NodeAffinity", "node(s) didn't match Pod's node affinity/selector")
    used = [port for other in others for port in host_ports(other)]
    if any(is_taken(port, used) for port in host_ports(pod)):
        return _predicate_failed("NodePorts", "node(s) didn't have free ports for the requested pod ports")
    return "", ""


def _insufficient_resource(pod: Pod, others: Sequence[Pod], offered: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the reason and message if a resource is insufficient. Resources that this node lacks are ignored."""
    requested = {"pods": _WHOLE_NANOS, **resources.requests(pod.spec)}
    taken = {"pods": len(others) * _WHOLE_NANOS}
    for other in others:
        resources.add(taken, resources.requests(other.spec))
    for resource, amount in requested.items():
        if not amount or resource not in offered:
            continue
        capacity, used = quantity.nanos(offered[resource]), taken.get(resource, 0)
        if amount + used > capacity:
            unit = _UNITS_NANOS.get(resource, _WHOLE_NANOS)
            amounts = f"requested: {-(-amount // unit)}, used: {-(-used // unit)}, capacity: {capacity // unit}"
            return f"OutOf{resource}", f"Node didn't have enough resource: {resource}, {amounts}"
    return None


def _matches_node(pod: Pod, node: Node) -> bool:
    labels, spec = node.metadata.labels, pod.spec
    affinity = spec.affinity.node_affinity if spec.affinity is not None else None
    required = affinity.required_during_scheduling_ignored_during_execution if affinity is not None else None
    this_node = NodeLabels.of(node)
    return spec.node_selector.items() <= labels.items() and (
        required is None or any(term_matches(term, this_node) for term in required.node_selector_terms)
    )


def _predicate_failed(predicate: str, why: str) -> tuple[str, str]:
    return predicate, f"Predicate {predicate} failed: {why}"
