"""Translates a pod's container into what the runtime is asked for, and its resources into the kernel's limits. Pure.

CPU requests are the weight under contention, limits the ceiling; the kernel kills the pods first that asked for the
least memory. What the pod asks for as a whole (spec.resources) bounds its containers together and each of them,
and what its containers did not ask for themselves is shared among those that asked for nothing.
Sources: Kubernetes, "Resource Management for Pods and Containers", "Node-pressure Eviction", "Pod-level resources".
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from orchestr8.api import quantity
from orchestr8.api.cluster.ingress_settings import HAPROXY_IMAGE
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.cluster.priority import NODE_CRITICAL_PRIORITY
from orchestr8.api.pods import resources as pod_resources
from orchestr8.api.pods.pod import Container, Pod, ResourceRequirements
from orchestr8.api.pods.resources import qos_class
from orchestr8.api.quantity import is_extended
from orchestr8.api.unsupported_fields import find_unsupported
from orchestr8.worker.agent.environment import ConfigMissing, expand_all
from orchestr8.worker.agent.pods.security_context import NodeSecurity, rights
from orchestr8.worker.runtime.base import ContainerSpec, Mount
from orchestr8.worker.runtime.isolation import ResourceLimits, cpu_shares

_LOG_FILE = "10Mi"
_NANOS_PER_MILLI = 1_000_000
_CPU_MILLIS_MIN = 10  # the kernel's shortest quota is 1 ms of each 100
_OOM_SCORE_GUARANTEED = -997
_OOM_SCORE_BEST_EFFORT = 1000
_NOTHING = ResourceRequirements()
# The proxy runs the host's own HAProxy. These are no volumes of its pod, which hostPathPrefixes could forbid.
_OF_THE_PROXY = tuple(Mount(source=path, target=path, read_only=True) for path in ("/usr", "/etc/ssl/certs"))


def container_spec(
    pod: Pod,
    container: Container,
    *,
    attempt: int,
    image: str,
    environment: Mapping[str, str],
    mounts: Sequence[Mount],
    image_user: str,
    ground: NodeSecurity,
    node_memory_bytes: int,
    nodes: NodeSettings,
    process_namespace: str = "",
    devices: Sequence[str] = (),
    labels: Mapping[str, str] | None = None,
) -> ContainerSpec:
    """Return what the runtime is asked for. Raises ConfigMissing for rights or features that cannot be had.

    ``image_user``, ``ground``: see security_context.py. ``nodes``: the bounds of every container.
    ``process_namespace``: the id of the container whose processes it sees.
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
        mounts=(*mounts, *(_OF_THE_PROXY if _is_proxy(pod, container) else ())),
        limits=limits_of(pod, container),
        in_pod_group=pod_limits(pod) is not None,
        pids_limit=ground.defaults.pids_limit,
        log_file_bytes=quantity.memory_bytes(nodes.container_log_max_size or _LOG_FILE),
        oom_score_adj=oom_score(pod, container, node_memory_bytes),
        tty=bool(container.tty),
        stdin=bool(container.stdin),
        security=rights(pod, container, image_user=image_user, ground=ground),
        host_pid=bool(pod.spec.host_pid),
        host_ipc=bool(pod.spec.host_ipc),
        stop_signal=(container.lifecycle.stop_signal or "") if container.lifecycle is not None else "",
        process_namespace=process_namespace,
        devices=tuple(devices),
        labels=labels or {},
    )


def _is_proxy(pod: Pod, container: Container) -> bool:
    return container.image == HAPROXY_IMAGE and pod.metadata.namespace == "kube-system"


def _check_supported(pod: Pod, container: Container) -> None:
    """Raise ConfigMissing if the pod has a field that must not be ignored. One of an ephemeral container stops that
    container only."""
    debugging = enumerate(pod.spec.ephemeral_containers)
    others = tuple(f"spec.ephemeralContainers[{index}]" for index, each in debugging if each.name != container.name)
    for cause in find_unsupported(pod)[1]:
        if not cause.field.startswith(others):
            raise ConfigMissing(f"{cause.field}: {cause.message}")


def devices_of(container: Container) -> dict[str, int]:
    """Return the extended resources that the container asks for: whole numbers, and request and limit are the same."""
    limits = container.resources.limits if container.resources else {}
    return {name: int(quantity.parse(text)) for name, text in limits.items() if is_extended(name)}


def limits_of(pod: Pod, container: Container) -> ResourceLimits:
    """Return the kernel's limits for a container."""
    own, shared = container.resources or _NOTHING, pod.spec.resources or _NOTHING
    limits = {**shared.limits, **own.limits}
    limits |= {name: min(limits[name], text, key=_ceiling) for name, text in shared.limits.items()}
    cpu_request = own.requests.get("cpu") or own.limits.get("cpu")
    millis = quantity.cpu_millis(cpu_request) if cpu_request else _share(pod, container, "cpu")
    return _kernel_limits(limits, millis)


def pod_limits(pod: Pod) -> ResourceLimits | None:
    """Return the kernel's limits for all containers together, or None if the pod sets no resources as a whole."""
    whole = pod.spec.resources
    if whole is None or not (whole.limits or whole.requests):
        return None
    return _kernel_limits(whole.limits, pod_resources.requests(pod.spec).get("cpu", 0) // _NANOS_PER_MILLI)


def _ceiling(limit: str) -> float:
    return quantity.nanos(limit) or math.inf  # 0 is no limit


def _kernel_limits(limits: Mapping[str, str], requested_millis: int) -> ResourceLimits:
    ceiling = quantity.cpu_millis(limits.get("cpu", "0"))
    return ResourceLimits(
        memory_bytes=quantity.memory_bytes(limits.get("memory", "0")),
        cpu_millis=max(ceiling, _CPU_MILLIS_MIN) if ceiling else 0,
        cpu_shares=cpu_shares(requested_millis),
    )


def oom_score(pod: Pod, container: Container, node_memory_bytes: int) -> int:
    """Return how likely the kernel kills the container when memory runs out. A sidecar is no likelier to be killed than
    the containers it serves."""
    qos = qos_class(pod)
    if qos == "Guaranteed" or (pod.spec.priority or 0) >= NODE_CRITICAL_PRIORITY:
        return _OOM_SCORE_GUARANTEED
    if qos == "BestEffort" or not node_memory_bytes:
        return _OOM_SCORE_BEST_EFFORT
    scores = [_score(pod, each, node_memory_bytes) for each in pod.spec.containers]
    own = _score(pod, container, node_memory_bytes)
    return min([own, *scores]) if container in pod.spec.sidecars and container.is_sidecar else own


def _score(pod: Pod, container: Container, node_memory_bytes: int) -> int:
    requests = (container.resources or _NOTHING).requests
    requested = quantity.memory_bytes(requests["memory"]) if "memory" in requests else _share(pod, container, "memory")
    score = 1000 - 1000 * requested // node_memory_bytes
    return min(max(score, 1000 + _OOM_SCORE_GUARANTEED), _OOM_SCORE_BEST_EFFORT - 1)


def _share(pod: Pod, container: Container, resource: str) -> int:
    """Return the container's share of what the pod as a whole asks for: thousandths of a CPU, or bytes."""
    whole = (pod.spec.resources or _NOTHING).requests.get(resource)
    together = pod.spec.lasting_containers
    if whole is None or container not in together:
        return 0
    read = quantity.cpu_millis if resource == "cpu" else quantity.memory_bytes
    requested = [read((each.resources or _NOTHING).requests.get(resource, "0")) for each in together]
    return max(read(whole) - sum(requested), 0) // max(requested.count(0), 1)
