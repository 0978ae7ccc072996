"""Generates volume files from ConfigMaps, Secrets, certificates and the pod's own fields. Pure.

In a projected volume, a later source overrides an earlier one at the same path. With fsGroup, the files belong to that
group and are group-readable. Sources: Kubernetes, "Projected Volumes", "Downward API", "Configure a Security Context".
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from pathlib import PurePosixPath

import msgspec

from orchestr8.api.access.trust_bundles import ClusterTrustBundle
from orchestr8.api.machinery import selectors
from orchestr8.api.pods.pod import (
    ConfigMapProjection,
    ConfigMapVolumeSource,
    Container,
    DownwardAPIVolumeFile,
    KeyToPath,
    Pod,
    SecretProjection,
    SecretVolumeSource,
    Volume,
    VolumeProjection,
)
from orchestr8.api.pods.volumes import ClusterTrustBundleProjection
from orchestr8.worker.agent.environment import ConfigMissing, Lookup, pod_field, resource_field
from orchestr8.worker.agent.host.base import VolumeFile
from orchestr8.worker.agent.host.volumes.base import VolumeFailed

DEFAULT_FILE_MODE = 0o644
_OWNER_ONLY = 0o600
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----")
_GROUP_READS = 0o440  # as in Kubernetes, files owned by fsGroup are readable by owner and group
_MAPS = {"metadata.labels": "labels", "metadata.annotations": "annotations"}


class FileContext(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs for generating a pod's files.

    ``allocatable`` is the node's allocatable resources, which stand in for unset limits. ``tokens`` holds the pod's
    token and certificate files by volume and path.
    """

    pod: Pod
    lookup: Lookup
    allocatable: Mapping[str, str] = {}
    tokens: Mapping[tuple[str, str], bytes] = {}
    trust_bundles: Callable[[], Iterable[ClusterTrustBundle]] = tuple


def generated_files(volume: Volume, context: FileContext) -> dict[str, VolumeFile]:
    """Return a volume's files by relative path. Raises ConfigMissing or VolumeFailed."""
    files: dict[str, VolumeFile] = {}
    mode: int | None = None
    user: int | None = None
    if volume.config_map is not None:
        mode, user = volume.config_map.default_mode, volume.config_map.default_user
        files = _entries(_config_map(context, volume.config_map), volume.config_map, volume.name, mode, user)
    elif volume.secret is not None:
        mode, user = volume.secret.default_mode, volume.secret.default_user
        files = _entries(_secret(context, volume.secret), volume.secret, volume.name, mode, user)
    elif volume.downward_api is not None:
        mode, user = volume.downward_api.default_mode, volume.downward_api.default_user
        files = _downward_api_files(context, volume.downward_api.items, volume.name, mode, user)
    elif volume.projected is not None:
        mode, user = volume.projected.default_mode, volume.projected.default_user
        for source in volume.projected.sources:
            files |= _projected(context, source, volume.name, mode, user)
    gid = fs_group(context.pod)
    return files if gid is None else {path: _for_group(file, gid) for path, file in files.items()}


def is_generated(volume: Volume) -> bool:
    """Return whether the volume's files are generated here, and regenerated when their sources change."""
    sources = (volume.config_map, volume.secret, volume.downward_api, volume.projected)
    return any(source is not None for source in sources)


def follows_pod_fields(pod: Pod) -> bool:
    """Return whether any file depends on the pod's labels, annotations or resources."""
    return any(
        volume.downward_api is not None
        or (volume.projected is not None and any(each.downward_api is not None for each in volume.projected.sources))
        for volume in pod.spec.volumes
    )


def fs_group(pod: Pod) -> int | None:
    context = pod.spec.security_context
    return context.fs_group if context is not None else None


def checked_relative_path(path: str, what: str) -> str:
    """Return ``path``, or raise VolumeFailed if it could escape its volume."""
    if not path or path.startswith("/") or ".." in PurePosixPath(path).parts:
        raise VolumeFailed(f"{what}: {path!r} must be a relative path without '..'")
    return path


def _projected(
    context: FileContext, source: VolumeProjection, volume: str, mode: int | None, user: int | None
) -> dict[str, VolumeFile]:
    if source.config_map is not None:
        return _entries(_config_map(context, source.config_map), source.config_map, volume, mode, user)
    if source.secret is not None:
        return _entries(_secret(context, source.secret), source.secret, volume, mode, user)
    if source.downward_api is not None:
        return _downward_api_files(context, source.downward_api.items, volume, mode, user)
    if (token_source := source.service_account_token) is not None:
        path = checked_relative_path(token_source.path, f"serviceAccountToken of volume {volume!r}")
        token = context.tokens.get((volume, token_source.path))
        if token is None:  # No master was reachable. The file appears once one is.
            return {}
        contents, owner = {path: token}, token_source.user
    elif (bundle := source.cluster_trust_bundle) is not None:
        contents, owner = {bundle.path: _trust_bundle_pem(context, bundle)}, bundle.user
    elif (certificate := source.pod_certificate) is not None:
        contents, owner = {path: context.tokens[volume, path] for path in certificate.paths.values()}, certificate.user
    else:
        return {}
    owner = next((each for each in (owner, user, _common_user(context.pod)) if each is not None), None)
    mode = _or_default(mode, DEFAULT_FILE_MODE) if owner is None and fs_group(context.pod) is None else _OWNER_ONLY
    return {
        checked_relative_path(path, f"certificates of volume {volume!r}"): VolumeFile(content, mode, owner or 0)
        for path, content in contents.items()
    }


def pem_blocks(text: str) -> list[str]:
    """Return the certificates in a text as normalised PEM blocks, dropping any other content."""
    bodies = ("".join(body.split()) for body in _CERTIFICATE.findall(text))
    lines = ("".join(f"{body[start : start + 64]}\n" for start in range(0, len(body), 64)) for body in bodies)
    return [f"-----BEGIN CERTIFICATE-----\n{each}-----END CERTIFICATE-----\n" for each in lines]


def _trust_bundle_pem(context: FileContext, source: ClusterTrustBundleProjection) -> bytes:
    """Return the deduplicated certificates of the selected trust bundles. Raises ConfigMissing."""
    if source.name is not None:
        selected = [each for each in context.trust_bundles() if each.metadata.name == source.name]
        missing = f"clustertrustbundle {source.name!r} not found"
    else:
        selector = selectors.from_object(source.label_selector)
        by_signer = (each for each in context.trust_bundles() if each.spec.signer_name == source.signer_name)
        selected = [each for each in by_signer if selector.matches(each.metadata.labels)]
        missing = f"signerName {source.signer_name!r} and labelSelector match no clustertrustbundle"
    if not selected and not source.optional:
        raise ConfigMissing(missing)
    return "".join(sorted({block for each in selected for block in pem_blocks(each.spec.trust_bundle)})).encode()


def _common_user(pod: Pod) -> int | None:
    """Return the user that all containers run as, or None if they differ or the images determine it."""
    shared, containers = pod.spec.security_context, pod.spec.init_and_main_containers
    default = shared.run_as_user if shared is not None else None
    own = [each.security_context.run_as_user if each.security_context is not None else None for each in containers]
    users = {default if user is None else user for user in own}
    return users.pop() if len(users) == 1 else None


def _config_map(context: FileContext, source: ConfigMapVolumeSource | ConfigMapProjection) -> Mapping[str, bytes]:
    config_map = context.lookup.config_map(context.pod.metadata.namespace, source.name or "")
    if config_map is not None:
        return {key: text.encode() for key, text in config_map.data.items()} | config_map.binary_data
    if not source.optional:
        raise ConfigMissing(f'configmap "{source.name}" not found')
    return {}


def _secret(context: FileContext, source: SecretVolumeSource | SecretProjection) -> Mapping[str, bytes]:
    name = (source.secret_name if isinstance(source, SecretVolumeSource) else source.name) or ""
    secret = context.lookup.secret(context.pod.metadata.namespace, name)
    if secret is not None:
        return secret.data
    if not source.optional:
        raise ConfigMissing(f'secret "{name}" not found')
    return {}


def _entries(
    data: Mapping[str, bytes],
    source: ConfigMapVolumeSource | SecretVolumeSource | ConfigMapProjection | SecretProjection,
    volume: str,
    default_mode: int | None,
    default_user: int | None,
) -> dict[str, VolumeFile]:
    mode = DEFAULT_FILE_MODE if default_mode is None else default_mode
    if not source.items:
        return {key: VolumeFile(content, mode, default_user or 0) for key, content in data.items()}
    files: dict[str, VolumeFile] = {}
    for item in source.items:
        if item.key in data:
            path = checked_relative_path(item.path, f"items of volume {volume!r}")
            files[path] = VolumeFile(data[item.key], _or_default(item.mode, mode), _user(item, default_user))
        elif not source.optional:
            if isinstance(source, SecretVolumeSource | SecretProjection):
                raise ConfigMissing(f"references non-existent secret key: {item.key}")
            raise ConfigMissing(f"configmap references non-existent config key: {item.key}")
    return files


def _downward_api_files(
    context: FileContext,
    items: Iterable[DownwardAPIVolumeFile],
    volume: str,
    default_mode: int | None,
    default_user: int | None,
) -> dict[str, VolumeFile]:
    mode = DEFAULT_FILE_MODE if default_mode is None else default_mode
    return {
        checked_relative_path(item.path, f"items of volume {volume!r}"): VolumeFile(
            _downward_api_value(context, item).encode(), _or_default(item.mode, mode), _user(item, default_user)
        )
        for item in items
    }


def _downward_api_value(context: FileContext, item: DownwardAPIVolumeFile) -> str:
    pod = context.pod
    if item.resource_field_ref is not None:
        return resource_field(pod, Container(), item.resource_field_ref, context.allocatable)
    if item.field_ref is None:
        return ""
    if (attribute := _MAPS.get(item.field_ref.field_path)) is not None:
        values: Mapping[str, str] = getattr(pod.metadata, attribute)
        return "\n".join(f"{key}={_quoted(values[key])}" for key in sorted(values))
    return pod_field(pod, item.field_ref, pod_ips=(), node_ips=())


def _quoted(text: str) -> str:
    """Quote a string like Go's %q, for the characters that labels and annotations usually contain."""
    return msgspec.json.encode(text).decode()


def _for_group(file: VolumeFile, gid: int) -> VolumeFile:
    return msgspec.structs.replace(file, mode=file.mode | _GROUP_READS, gid=gid)


def _or_default(value: int | None, default: int) -> int:
    return default if value is None else value


def _user(item: KeyToPath | DownwardAPIVolumeFile, default: int | None) -> int:
    return item.user if item.user is not None else default or 0
