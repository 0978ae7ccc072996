"""Kubernetes fields that this version does not implement. Using one causes a warning or an error.

A field is rejected if ignoring it would be unsafe or clearly wrong: missing isolation, data stored in the wrong place,
or a probe that never runs (docs/reference/unsupported-fields.md). The other fields have no effect. Remove a field from
these tables when you implement it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, Literal

import msgspec

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.content_cache import cached_by_content
from orchestr8.api.meta import Object
from orchestr8.api.pods.confinement import SAFE_SYSCTLS, forbidden_sysctls, is_safe_sysctl
from orchestr8.api.pods.pod import Pod, PodSpec, PodTemplateSpec
from orchestr8.api.storage import volume_validation
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.validation import syntax
from orchestr8.api.workloads.autoscaling import HorizontalPodAutoscaler
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import CronJob, Job
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.replication_controller import PodTemplate, ReplicationController
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.errors import Cause

Action = Literal["warn", "refuse"]
PRODUCT = "orchestr8"


def _is_set(value: Any) -> bool:
    """Return whether the value is set and not empty or false."""
    return value not in (None, False, "", {}, [])


def _other_than(*harmless: Any) -> Callable[[Any], bool]:
    return lambda value: _is_set(value) and value not in harmless


class UnsupportedField(msgspec.Struct, frozen=True):
    """A field that is not implemented.

    ``path`` is relative to the pod's spec, and ``[]`` stands for each item of a list. ``why`` is a clause that could
    follow "because".
    """

    path: str
    action: Action
    why: str
    concerns: Callable[[Any], bool] = _is_set


_SOURCES = (
    "awsElasticBlockStore",
    "azureDisk",
    "azureFile",
    "cephfs",
    "cinder",
    "fc",
    "flexVolume",
    "flocker",
    "gcePersistentDisk",
    "gitRepo",
    "glusterfs",
    "iscsi",
    "photonPersistentDisk",
    "portworxVolume",
    "quobyte",
    "rbd",
    "scaleIO",
    "storageos",
    "vsphereVolume",
)
# Kubernetes also ignores these on nodes without SELinux. With SELinux, the runtime labels each container itself.
_SELINUX = "SELinux labels are not set"

_POD = (
    UnsupportedField("os.name", "refuse", "only Linux nodes are supported", _other_than("linux")),
    UnsupportedField(
        "securityContext.sysctls[].name",
        "refuse",
        f"unsafe sysctl; only these are isolated from other pods: {', '.join(SAFE_SYSCTLS)}",
        lambda name: not is_safe_sysctl(name),
    ),
    *(
        UnsupportedField(
            f"dnsConfig.options[].{part}",
            "warn",
            "a resolv.conf option must be a single word",
            lambda text: bool(text and syntax.word(text)),
        )
        for part in ("name", "value")
    ),
    UnsupportedField("securityContext.seLinuxOptions", "warn", _SELINUX),
    UnsupportedField(
        "securityContext.supplementalGroupsPolicy",
        "refuse",
        "the image's groups are always merged",
        _other_than("Merge"),
    ),
    UnsupportedField("securityContext.seLinuxChangePolicy", "warn", _SELINUX),
    UnsupportedField("evictionResponders", "warn", "eviction responders are not notified"),
    UnsupportedField("schedulingGroup", "warn", "pods are scheduled individually"),
    *(UnsupportedField(f"volumes[].{source}", "refuse", "this volume type cannot be mounted") for source in _SOURCES),
    UnsupportedField("volumes[].emptyDir.medium", "refuse", "huge pages cannot be mounted", _other_than("Memory")),
    UnsupportedField("volumes[].emptyDir.mode", "warn", "an emptyDir is accessible to every user in the pod"),
)

_CONTAINER = (
    UnsupportedField(
        "ports[].hostIP",
        "warn",
        "the IPv6 loopback address is not forwarded to pods; use 127.0.0.1",
        lambda value: value == "::1",
    ),
    UnsupportedField("securityContext.seLinuxOptions", "warn", _SELINUX),
    UnsupportedField("volumeMounts[].bindMountOptions", "warn", "mounts always use the default options"),
    UnsupportedField("env[].valueFrom.fileKeyRef", "refuse", "values cannot be read from files in a volume yet"),
    UnsupportedField("restartPolicyRules", "warn", "only the pod's restartPolicy applies"),
)

_INIT_CONTAINER = (
    UnsupportedField(
        "restartPolicy", "warn", "only the pod's restartPolicy applies", _other_than("Always")
    ),  # Always: a sidecar
)
_MAIN_CONTAINER = (UnsupportedField("restartPolicy", "warn", "only the pod's restartPolicy applies"),)

_CLAIM = (UnsupportedField("dataSourceRef.namespace", "refuse", "a data source must be in the claim's own namespace"),)
_WITHOUT_DRIVER = (
    UnsupportedField("volumeMode", "refuse", "only CSI volumes can be raw block devices", _other_than("Filesystem")),
)
_PERSISTENT_VOLUME = (
    UnsupportedField(
        "persistentVolumeReclaimPolicy",
        "refuse",
        "volumes are not recycled; use Delete",
        _other_than("Retain", "Delete"),
    ),
    *(
        UnsupportedField(source, "refuse", "only csi, local, hostPath and nfs volumes can be mounted")
        for source in volume_validation.unsupported_sources()
    ),
)
_AUTOSCALER = tuple(
    UnsupportedField(
        f"metrics[].{source}.name", "refuse", "nodes only measure cpu and memory", _other_than("cpu", "memory")
    )
    for source in ("resource", "containerResource")
)


def _with_prefix(prefix: str, rules: tuple[UnsupportedField, ...]) -> tuple[UnsupportedField, ...]:
    return tuple(msgspec.structs.replace(rule, path=f"{prefix}{rule.path}") for rule in rules)


UNSUPPORTED_POD_FIELDS: tuple[UnsupportedField, ...] = (
    *_POD,
    *(
        rule
        for field, own in (
            ("initContainers[].", _INIT_CONTAINER),
            ("containers[].", _MAIN_CONTAINER),
            ("ephemeralContainers[].", ()),
        )
        for rule in _with_prefix(field, (*_CONTAINER, *own))
    ),
)
_JOB = (
    UnsupportedField("scheduling", "warn", "pods are scheduled individually"),
    *_with_prefix("template.spec.", UNSUPPORTED_POD_FIELDS),
)


def find_unsupported(obj: Object, *, strict: bool = False) -> tuple[tuple[str, ...], tuple[Cause, ...]]:
    """Return warnings for the fields of ``obj`` that have no effect, and causes for those that are rejected.

    With ``strict``, unsafe sysctls are rejected even in a pod with Docker options.
    """
    warnings, causes = _check_object(obj)
    _, pod = pod_template_of(obj)
    if causes and not strict and pod is not None and not forbidden_sysctls(pod.metadata, pod.spec):
        causes = tuple(each for each in causes if ".securityContext.sysctls[" not in each.field)
    return warnings, causes


def pod_template_of(obj: Object) -> tuple[str, Pod | PodTemplateSpec | None]:
    """Return the field path prefix and the pod template of a workload. A pod is its own template."""
    match obj:
        case Pod():
            return "", obj
        case Deployment() | ReplicaSet() | StatefulSet() | DaemonSet() | ReplicationController() | Job():
            return "spec.template.", obj.spec.template
        case CronJob():
            return "spec.jobTemplate.spec.template.", obj.spec.job_template.spec.template
    return "", None


def _check_object(obj: Object) -> tuple[tuple[str, ...], tuple[Cause, ...]]:
    match obj:
        case Pod():
            return _check_pod(obj.spec)
        case Deployment() | ReplicaSet() | StatefulSet() | DaemonSet() | ReplicationController():
            return _apply_rules(UNSUPPORTED_POD_FIELDS, obj.spec.template.spec, "spec.template.spec")
        case Job():
            return _apply_rules(_JOB, obj.spec, "spec")
        case CronJob():
            return _apply_rules(_JOB, obj.spec.job_template.spec, "spec.jobTemplate.spec")
        case PodTemplate():
            return _apply_rules(UNSUPPORTED_POD_FIELDS, obj.template.spec, "template.spec")
        case PersistentVolumeClaim():
            return _apply_rules(_CLAIM, obj.spec, "spec")
        case HorizontalPodAutoscaler():
            return _apply_rules(_AUTOSCALER, obj.spec, "spec")
        case PersistentVolume():
            return _apply_rules(
                _PERSISTENT_VOLUME + (_WITHOUT_DRIVER if obj.spec.csi is None else ()), obj.spec, "spec"
            )
    return (), ()


@cached_by_content
def _check_pod(spec: PodSpec) -> tuple[tuple[str, ...], tuple[Cause, ...]]:
    return _apply_rules(UNSUPPORTED_POD_FIELDS, spec, "spec")


def _apply_rules(
    rules: tuple[UnsupportedField, ...], spec: Any, prefix: str
) -> tuple[tuple[str, ...], tuple[Cause, ...]]:
    value = codec.to_builtins(spec)
    warnings: list[str] = []
    rejections: list[Cause] = []
    for rule in rules:
        for path, field_value in _find(value, _steps(rule.path), prefix):
            if not rule.concerns(field_value):
                continue
            if rule.action == "warn":
                warnings.append(f"{path} has no effect on {PRODUCT}: {rule.why}")
            else:
                rejections.append(
                    Cause(path, f"Forbidden: not supported by {PRODUCT}: {rule.why}", "FieldValueForbidden")
                )
    return tuple(warnings), tuple(rejections)


@cache
def _steps(path: str) -> tuple[str, ...]:
    return tuple(path.replace("[]", ".[]").split("."))


def _find(value: Any, steps: tuple[str, ...], path: str) -> Iterator[tuple[str, Any]]:
    """Yield every value at ``steps`` below ``value``, with its full path."""
    if not steps:
        yield path, value
    elif steps[0] == "[]":
        for index, item in enumerate(value if isinstance(value, list) else ()):
            yield from _find(item, steps[1:], f"{path}[{index}]")
    elif isinstance(value, dict) and steps[0] in value:
        yield from _find(value[steps[0]], steps[1:], f"{path}.{steps[0]}")
