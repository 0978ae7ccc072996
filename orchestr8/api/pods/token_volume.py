"""Mount a ServiceAccount token, the API's CA certificate and the namespace name into a pod.

Source: Kubernetes, "Configure Service Accounts for Pods" (Launch a Pod using service account token projection).
"""

from __future__ import annotations

from typing import TypeVar

from orchestr8.api.fields import change
from orchestr8.api.pods.pod import (
    ConfigMapProjection,
    Container,
    DownwardAPIProjection,
    DownwardAPIVolumeFile,
    KeyToPath,
    ObjectFieldSelector,
    PodSpec,
    ProjectedVolumeSource,
    ServiceAccountTokenProjection,
    Volume,
    VolumeMount,
    VolumeProjection,
)

NAME = "kube-api-access"
TOKEN_MOUNT_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"  # where in-cluster clients expect it
TOKEN_SECONDS = 3_600
VOLUME_FILE_MODE = 0o644
ROOT_CA = "kube-root-ca.crt"  # the ConfigMap that every namespace has
ROOT_CA_ENTRY = "ca.crt"

AnyContainer = TypeVar("AnyContainer", bound=Container)


def has_token_volume(spec: PodSpec) -> bool:
    return any(each.name == NAME for each in spec.volumes)


def with_token_volume(spec: PodSpec) -> PodSpec:
    """Return ``spec`` with the volume mounted in every container that has no other mount at that path."""
    containers = tuple(map(_with_mount, spec.containers))
    init_containers = tuple(map(_with_mount, spec.init_containers))
    if has_token_volume(spec) or (containers, init_containers) == (spec.containers, spec.init_containers):
        return spec
    return change(spec, containers=containers, init_containers=init_containers, volumes=(*spec.volumes, _VOLUME))


def _with_mount(container: AnyContainer) -> AnyContainer:
    if any(mount.mount_path.rstrip("/") == TOKEN_MOUNT_PATH for mount in container.volume_mounts):
        return container
    mount = VolumeMount(name=NAME, mount_path=TOKEN_MOUNT_PATH, read_only=True)
    return change(container, volume_mounts=(*container.volume_mounts, mount))


_NAMESPACE = DownwardAPIVolumeFile(
    path="namespace", field_ref=ObjectFieldSelector(api_version="v1", field_path="metadata.namespace")
)
_TOKEN = ServiceAccountTokenProjection(path="token", expiration_seconds=TOKEN_SECONDS)
_CA = ConfigMapProjection(name=ROOT_CA, items=(KeyToPath(key=ROOT_CA_ENTRY, path=ROOT_CA_ENTRY),))
_VOLUME = Volume(
    name=NAME,
    projected=ProjectedVolumeSource(
        default_mode=VOLUME_FILE_MODE,
        sources=(
            VolumeProjection(service_account_token=_TOKEN),
            VolumeProjection(config_map=_CA),
            VolumeProjection(downward_api=DownwardAPIProjection(items=(_NAMESPACE,))),
        ),
    ),
)
