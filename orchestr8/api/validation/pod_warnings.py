"""Warnings about valid but probably unintended fields of a pod or pod template.

The wording is that of Kubernetes' API server.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.content_cache import cached_by_content
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.pods.pod import Container, EphemeralContainer, NodeSelectorTerm, Pod, PodSpec, PodTemplateSpec
from orchestr8.api.pods.volumes import Volume, VolumeProjection
from orchestr8.api.storage.volume import PersistentVolumeSpec
from orchestr8.api.workloads.jobs import CronJob
from orchestr8.api.workloads.replication_controller import PodTemplate

OLD_LABELS = {
    "beta.kubernetes.io/arch": "kubernetes.io/arch",
    "beta.kubernetes.io/os": "kubernetes.io/os",
    "failure-domain.beta.kubernetes.io/region": "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone": "topology.kubernetes.io/zone",
    "beta.kubernetes.io/instance-type": "node.kubernetes.io/instance-type",
}
_SINCE_1_14 = ("beta.kubernetes.io/arch", "beta.kubernetes.io/os")
_BYTES = ("memory", "ephemeral-storage")
_SECCOMP = 'non-functional in v1.27+; use the "seccompProfile" field instead'
# Keyed by the full annotation key, or by the prefix that precedes a container name.
_OLD_ANNOTATIONS = {
    "scheduler.alpha.kubernetes.io/critical-pod": 'non-functional in v1.16+; use the "priorityClassName" field instead',
    "security.alpha.kubernetes.io/sysctls": 'non-functional in v1.11+; use the "sysctls" field instead',
    "security.alpha.kubernetes.io/unsafe-sysctls": 'non-functional in v1.11+; use the "sysctls" field instead',
    "seccomp.security.alpha.kubernetes.io/pod": _SECCOMP,
    "container.seccomp.security.alpha.kubernetes.io": _SECCOMP,
    "container.apparmor.security.beta.kubernetes.io": 'deprecated since v1.30; use the "appArmorProfile" field instead',
}
# Keyed by attribute: the field as Kubernetes' warning spells it, and the driver's deprecation status.
_OLD_DRIVERS = {
    "cephfs": "cephfs: deprecated in v1.28, non-functional in v1.31+",
    "flocker": "flocker: deprecated in v1.22, non-functional in v1.25+",
    "git_repo": "gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
    "glusterfs": "glusterfs: deprecated in v1.25, non-functional in v1.26+",
    "photon_persistent_disk": "photonPersistentDisk: deprecated in v1.11, non-functional in v1.16+",
    "quobyte": "quobyte: deprecated in v1.22, non-functional in v1.25+",
    "rbd": "rbd: deprecated in v1.28, non-functional in v1.31+",
    "scale_io": "scaleIO: deprecated in v1.16, non-functional in v1.22+",
    "storageos": "storageOS: deprecated in v1.22, non-functional in v1.25+",
}
_NO_SELECTOR = "labelSelector: a null labelSelector results in matching no pod"

_Containers = tuple[tuple[str, Container | EphemeralContainer], ...]


def field_warnings(obj: Object) -> Iterator[str]:
    """Yield the warnings for a pod, or for the pod template in ``obj``."""
    pod = _find_pod(obj)
    if pod is None:
        return
    prefix, meta, spec = pod
    for key in meta.annotations:
        if advice := _OLD_ANNOTATIONS.get(key) or _OLD_ANNOTATIONS.get(key.partition("/")[0]):
            yield f"{prefix}metadata.annotations[{key}]: {advice}"
    yield from _pod_warnings(spec) if isinstance(obj, Pod) else _spec_warnings(spec, f"{prefix}spec")


@cached_by_content
def _pod_warnings(spec: PodSpec) -> tuple[str, ...]:
    return tuple(_spec_warnings(spec, "spec"))


def _spec_warnings(spec: PodSpec, path: str) -> Iterator[str]:
    if (spec.termination_grace_period_seconds or 0) < 0:
        advice = "must be >= 0; negative values are invalid and will be treated as 1"
        yield f"{path}.terminationGracePeriodSeconds: {advice}"
    yield from _placement_warnings(spec, path)
    for index, volume in enumerate(spec.volumes):
        yield from driver_warnings(volume, f"{path}.volumes[{index}]")
        if volume.projected is not None and VolumeProjection() in volume.projected.sources:
            yield f'volume "{volume.name}" (Projected) has no sources provided'
    yield from _duplicate_warnings((each.ip for each in spec.host_aliases), f"{path}.hostAliases", "ip")
    yield from _duplicate_warnings(
        (each.name or "" for each in spec.image_pull_secrets), f"{path}.imagePullSecrets", "name"
    )
    for index, secret in enumerate(spec.image_pull_secrets):
        if not secret.name:
            yield f'{path}.imagePullSecrets[{index}].name: invalid empty name ""'
    yield from fraction_warnings(spec.overhead, f"{path}.overhead")
    lists = (("initContainers", spec.init_containers), ("containers", spec.containers))
    lists += (("ephemeralContainers", spec.ephemeral_containers),)  # type: ignore[assignment]
    containers = tuple((f"{path}.{field}[{i}]", each) for field, members in lists for i, each in enumerate(members))
    for field_path, container in containers:
        if container.resources is not None:
            yield from fraction_warnings(container.resources.limits, f"{field_path}.resources.limits")
            yield from fraction_warnings(container.resources.requests, f"{field_path}.resources.requests")
        yield from _shadowed_env_warnings(container, field_path)
    yield from _port_warnings(containers)


def driver_warnings(volume: Volume | PersistentVolumeSpec, path: str) -> Iterator[str]:
    """Yield a warning if the volume uses a driver that Kubernetes has removed."""
    return (f"{path}.{text}" for name, text in _OLD_DRIVERS.items() if getattr(volume, name, None) is not None)


def _find_pod(obj: Any) -> tuple[str, ObjectMeta, PodSpec] | None:
    """Return the path, metadata and spec of the pod or pod template in ``obj``."""
    if isinstance(obj, Pod):
        return "", obj.metadata, obj.spec
    if isinstance(obj, PodTemplate):
        return "template.", obj.template.metadata, obj.template.spec
    spec, path = getattr(obj, "spec", None), "spec.template."
    if isinstance(obj, CronJob):
        spec, path = obj.spec.job_template.spec, "spec.jobTemplate.spec.template."
    template = getattr(spec, "template", None)
    return (path, template.metadata, template.spec) if isinstance(template, PodTemplateSpec) else None


def _placement_warnings(spec: PodSpec, path: str) -> Iterator[str]:
    for key in spec.node_selector:
        if key in OLD_LABELS:
            yield f"{path}.nodeSelector[{key}]: {_replacement(key)}"
    node = spec.affinity.node_affinity if spec.affinity is not None else None
    if node is not None:
        required = node.required_during_scheduling_ignored_during_execution
        field_path = f"{path}.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms"
        for index, term in enumerate(required.node_selector_terms if required is not None else ()):
            yield from _term_warnings(term, f"{field_path}[{index}]")
        field_path = f"{path}.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution"
        for index, preferred in enumerate(node.preferred_during_scheduling_ignored_during_execution):
            yield from _term_warnings(preferred.preference, f"{field_path}[{index}].preference")
    for index, spread in enumerate(spec.topology_spread_constraints):
        field_path = f"{path}.topologySpreadConstraints[{index}]"
        if spread.topology_key in OLD_LABELS:
            yield f"{field_path}.topologyKey: {spread.topology_key} is {_replacement(spread.topology_key)}"
        if spread.label_selector is None:
            yield f"{field_path}.{_NO_SELECTOR}"
    for kind in ("pod_affinity", "pod_anti_affinity"):
        affinity = getattr(spec.affinity, kind, None)
        if affinity is None:
            continue
        field_path = f"{path}.affinity.{'podAffinity' if kind == 'pod_affinity' else 'podAntiAffinity'}"
        for index, each in enumerate(affinity.required_during_scheduling_ignored_during_execution):
            if each.label_selector is None:
                yield f"{field_path}.requiredDuringSchedulingIgnoredDuringExecution[{index}].{_NO_SELECTOR}"
        for index, each in enumerate(affinity.preferred_during_scheduling_ignored_during_execution):
            if each.pod_affinity_term.label_selector is None:
                field = f"{field_path}.preferredDuringSchedulingIgnoredDuringExecution[{index}].podAffinityTerm"
                yield f"{field}.{_NO_SELECTOR}"


def _term_warnings(term: NodeSelectorTerm, path: str) -> Iterator[str]:
    for index, expression in enumerate(term.match_expressions):
        if expression.key in OLD_LABELS:
            yield f"{path}.matchExpressions[{index}].key: {expression.key} is {_replacement(expression.key)}"


def _replacement(label: str) -> str:
    return f'deprecated since v1.{14 if label in _SINCE_1_14 else 17}; use "{OLD_LABELS[label]}" instead'


def _duplicate_warnings(values: Iterable[str], path: str, field: str) -> Iterator[str]:
    earlier: set[str] = set()
    for index, value in enumerate(values):
        if value in earlier:
            yield f'{path}[{index}].{field}: duplicate {field} "{value}"'
        earlier.add(value)


def fraction_warnings(amounts: Mapping[str, str], path: str, names: tuple[str, ...] = _BYTES) -> Iterator[str]:
    for name in names:
        if name in amounts and quantity.is_valid(amounts[name]) and quantity.nanos(amounts[name]) % 10**9:
            yield f'{path}[{name}]: fractional byte value "{amounts[name]}" is invalid, must be an integer'


def _shadowed_env_warnings(container: Container | EphemeralContainer, path: str) -> Iterator[str]:
    """Warn about variables that shadow an earlier variable of the same name without referencing its value."""
    names: set[str] = set()
    for index, variable in enumerate(container.env):
        own, value = f"$({variable.name})", variable.value or ""
        if variable.name in names and (variable.value_from is not None or value == own or own not in value):
            hides = f'hides previous definition of "{variable.name}", which may be dropped when using apply'
            yield f"{path}.env[{index}]: {hides}"
        names.add(variable.name)


def _port_warnings(containers: _Containers) -> Iterator[str]:
    """Warn about duplicate or overlapping ports.

    Each port is compared only with the first port that has the same key, which keeps the cost linear.
    """
    same: dict[tuple[Any, ...], str] = {}
    names: dict[str, str] = {}
    for path, container in containers:
        for index, port in enumerate(container.ports):
            item_path, number = f"{path}.ports[{index}]", (port.container_port, port.protocol or "TCP")
            on_host, at = port.host_port or 0, port.host_ip or ""
            if other := same.get((*number, on_host, at)):
                yield f"{item_path}: duplicate port definition with {other}"
            elif other := same.get((*number, 0)) if on_host else same.get(number):
                yield f"{item_path}: overlapping port definition with {other}"
            if on_host and (other := same.get((*number, on_host, not at))):
                yield f"{item_path}: dangerously ambiguous port definition with {other}"
            if at and not on_host:
                shown = f"Name:{port.name or ''} HostPort:0 ContainerPort:{number[0]} Protocol:{number[1]} HostIP:{at}"
                yield f"{item_path}: hostIP set without hostPort: {{{shown}}}"
            kinds: list[tuple[Any, ...]] = [number, (*number, on_host, at), (*number, on_host, bool(at))]
            for kind in kinds if on_host else (*kinds, (*number, 0)):
                same.setdefault(kind, item_path)
            if port.name and (other := names.setdefault(port.name, item_path)) != item_path:
                uses = f"services and probes that select ports by name will use {other}"
                yield f'{item_path}: duplicate port name "{port.name}" with {other}, {uses}'
