"""Translates a pod's container into a runtime spec, and its resources into cgroup limits. Pure.

A CPU request sets the weight under contention, and a limit sets the ceiling. The OOM killer prefers the pods with the
smallest memory requests. Pod-level resources (spec.resources) bound the containers both together and individually, and
the part that no container requested is shared among the containers without a request. Sources: Kubernetes, "Resource
Management for Pods and Containers", "Node-pressure Eviction", "Pod-level resources".
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from orchestr8.api.cluster.ingress_settings import HAPROXY_IMAGE
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.cluster.priority import NODE_CRITICAL_PRIORITY
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.quantity import is_extended
from orchestr8.api.pods import resources as pod_resources
from orchestr8.api.pods.pod import Container, Pod, ResourceRequirements
from orchestr8.api.pods.resources import qos_class
from orchestr8.api.validation.unsupported_fields import find_unsupported
from orchestr8.worker.agent.environment import ConfigMissing, expand_all
from orchestr8.worker.agent.pods.security_context import NodeSecurity, container_security
from orchestr8.worker.runtime.base import ContainerSpec, Mount
from orchestr8.worker.runtime.isolation import ResourceLimits, cpu_shares

_LOG_FILE = "10Mi"
_NANOS_PER_MILLI = 1_000_000
_CPU_MILLIS_MIN = 10  # the kernel's minimum quota is 1 ms per 100 ms
# The ingress proxy is weighted as if it requested this much. A real request would reserve the CPU on every node.
_PROXY_CPU_MILLIS = 8000
_OOM_SCORE_GUARANTEED = -997
_OOM_SCORE_BEST_EFFORT = 1000
_NO_RESOURCES = ResourceRequirements()


def container_spec(
    pod: Pod,
    container: Container,
    *,
    attempt: int,
    image: str,
    environment: Mapping[str, str],
    mounts: Sequence[Mount],
    image_user: str,
    node_security: NodeSecurity,
    node_memory_bytes: int,
    nodes: NodeSettings,
    process_namespace: str = "",
    devices: Sequence[str] = (),
    labels: Mapping[str, str] | None = None,
) -> ContainerSpec:
    """Return the runtime spec of a container. Raises ConfigMissing for unavailable privileges or features.

    For ``image_user`` and ``node_security``, see security_context.py. ``nodes`` holds the limits for all containers.
    ``process_namespace`` is the ID of the container whose PID namespace this one joins.
    """
    _check_supported(pod, container)
    return ContainerSpec(
        name=container.name,
        attempt=attempt,
        image=image,
        command=expand_all(container.command, environment),
        args=expand_all(container.args, environment),
        env=environment,
        working_dir=container.working_dir or "",
        mounts=tuple(mounts),
        limits=container_limits(pod, container),
        in_pod_group=pod_limits(pod) is not None,
        pids_limit=node_security.defaults.pids_limit,
        log_file_bytes=quantity.memory_bytes(nodes.container_log_max_size or _LOG_FILE),
        oom_score_adj=oom_score(pod, container, node_memory_bytes),
        tty=bool(container.tty),
        stdin=bool(container.stdin),
        security=container_security(pod, container, image_user=image_user, node_security=node_security),
        host_pid=bool(pod.spec.host_pid),
        host_ipc=bool(pod.spec.host_ipc),
        stop_signal=(container.lifecycle.stop_signal or "") if container.lifecycle is not None else "",
        process_namespace=process_namespace,
        devices=tuple(devices),
        labels=labels or {},
    )


def _check_supported(pod: Pod, container: Container) -> None:
    """Raise ConfigMissing if the pod has an unsupported field that must not be ignored.

    Such a field in an ephemeral container blocks only that container.
    """
    debugging = enumerate(pod.spec.ephemeral_containers)
    others = tuple(f"spec.ephemeralContainers[{index}]" for index, each in debugging if each.name != container.name)
    for cause in find_unsupported(pod)[1]:
        if not cause.field.startswith(others):
            raise ConfigMissing(f"{cause.field}: {cause.message}")


def requested_devices(container: Container) -> dict[str, int]:
    """Return the container's extended resources, which are whole numbers with equal request and limit."""
    limits = container.resources.limits if container.resources else {}
    return {name: int(quantity.parse(text)) for name, text in limits.items() if is_extended(name)}


def container_limits(pod: Pod, container: Container) -> ResourceLimits:
    """Return the cgroup limits of a container."""
    own, shared = container.resources or _NO_RESOURCES, pod.spec.resources or _NO_RESOURCES
    limits = {**shared.limits, **own.limits}
    limits |= {name: min(limits[name], text, key=_ceiling) for name, text in shared.limits.items()}
    cpu_request = own.requests.get("cpu") or own.limits.get("cpu")
    millis = quantity.cpu_millis(cpu_request) if cpu_request else _share(pod, container, "cpu")
    return _kernel_limits(limits, _PROXY_CPU_MILLIS if is_proxy(pod, container) else millis)


def is_proxy(pod: Pod, container: Container) -> bool:
    """Anyone can give a pod the proxy's label or image, but only administrators can create one in kube-system."""
    return pod.metadata.namespace == "kube-system" and container.image == HAPROXY_IMAGE


def pod_limits(pod: Pod) -> ResourceLimits | None:
    """Return the cgroup limits for all containers together, or None if the pod has no pod-level resources."""
    pod_level = pod.spec.resources
    if pod_level is None or not (pod_level.limits or pod_level.requests):
        return None
    return _kernel_limits(pod_level.limits, pod_resources.requests(pod.spec).get("cpu", 0) // _NANOS_PER_MILLI)


def _ceiling(limit: str) -> float:
    return quantity.nanos(limit) or math.inf  # 0 means no limit


def _kernel_limits(limits: Mapping[str, str], requested_millis: int) -> ResourceLimits:
    ceiling = quantity.cpu_millis(limits.get("cpu", "0"))
    return ResourceLimits(
        memory_bytes=quantity.memory_bytes(limits.get("memory", "0")),
        cpu_millis=max(ceiling, _CPU_MILLIS_MIN) if ceiling else 0,
        cpu_shares=cpu_shares(requested_millis),
    )


def oom_score(pod: Pod, container: Container, node_memory_bytes: int) -> int:
    """Return the container's oom_score_adj. A sidecar is never more likely to be killed than a main container."""
    qos = qos_class(pod)
    if qos == "Guaranteed" or (pod.spec.priority or 0) >= NODE_CRITICAL_PRIORITY:
        return _OOM_SCORE_GUARANTEED
    if qos == "BestEffort" or not node_memory_bytes:
        return _OOM_SCORE_BEST_EFFORT
    scores = [_score(pod, each, node_memory_bytes) for each in pod.spec.containers]
    own = _score(pod, container, node_memory_bytes)
    return min([own, *scores]) if container in pod.spec.sidecars and container.is_sidecar else own


def _score(pod: Pod, container: Container, node_memory_bytes: int) -> int:
    requests = (container.resources or _NO_RESOURCES).requests
    requested = quantity.memory_bytes(requests["memory"]) if "memory" in requests else _share(pod, container, "memory")
    score = 1000 - 1000 * requested // node_memory_bytes
    return min(max(score, 1000 + _OOM_SCORE_GUARANTEED), _OOM_SCORE_BEST_EFFORT - 1)


def _share(pod: Pod, container: Container, resource: str) -> int:
    """Return the container's share of the pod-level request, in millicores or bytes."""
    pod_level = (pod.spec.resources or _NO_RESOURCES).requests.get(resource)
    long_running = pod.spec.lasting_containers
    if pod_level is None or container not in long_running:
        return 0
    read = quantity.cpu_millis if resource == "cpu" else quantity.memory_bytes
    requested = [read((each.resources or _NO_RESOURCES).requests.get(resource, "0")) for each in long_running]
    return max(read(pod_level) - sum(requested), 0) // max(requested.count(0), 1)
