"""Validate static pods, which nodes run from local files, and recognise their mirror pods in the API.

A static pod's UID is a hash of its file. Its mirror pod has a separate UID and records that hash in an annotation.
Source: Kubernetes, "Create static Pods".
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.api.pods.volumes import VolumeProjection
from orchestr8.api.validation.objects import validate_create
from orchestr8.api.validation.unsupported_fields import find_unsupported

MIRROR = "kubernetes.io/config.mirror"
STATIC_PODS_MAX = 32  # per node


def mirrored_uid(pod: Pod) -> str:
    """Return the UID of the static pod that this pod mirrors, or "" for any other pod."""
    uid = pod.metadata.annotations.get(MIRROR, "")
    return uid if uid and any(owner.kind == "Node" for owner in pod.metadata.owner_references) else ""


def static_pod_problem(pod: Pod) -> str:
    """Return the first reason why a defaulted pod cannot be a static pod, or "" if there is none."""
    for cause in (*validate_create(pod), *find_unsupported(pod)[1]):
        return f"{cause.field}: {cause.message}"
    field = next(_references(pod.spec), "")
    return field and f"{field}: a static pod may not refer to API objects; use a hostPath volume or a DaemonSet"


def _references(spec: PodSpec) -> Iterator[str]:
    """Yield the fields that refer to other objects. They would let a node grant itself access to those objects."""
    named = {
        "serviceAccountName": spec.service_account_name,
        "imagePullSecrets": spec.image_pull_secrets,
        "resourceClaims": spec.resource_claims,
    }
    yield from (f"spec.{field}" for field, value in named.items() if value)
    for index, volume in enumerate(spec.volumes):
        sources = volume.projected.sources if volume.projected is not None else ()
        own = (volume.empty_dir, volume.host_path, volume.downward_api, volume.image, volume.nfs, volume.projected)
        others = (each != VolumeProjection(downward_api=each.downward_api) for each in sources)
        if all(each is None for each in own) or any(others):
            yield f"spec.volumes[{index}]"
    for container in spec.all_containers:
        if container.env_from:
            yield f"envFrom of container {container.name}"
        for variable in container.env:
            if (source := variable.value_from) and (source.secret_key_ref or source.config_map_key_ref):
                yield f"env[{variable.name}] of container {container.name}"
