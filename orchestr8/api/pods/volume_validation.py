"""Validate a pod's volumes."""

from __future__ import annotations

from orchestr8.api.access.trust_projections import check_bundle_projection, check_certificate_projection
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.shape import fields_of
from orchestr8.api.pods.container_validation import check_field_path, check_inner_path
from orchestr8.api.pods.pod import (
    DownwardAPIVolumeFile,
    HostPathVolumeSource,
    ImageVolumeSource,
    KeyToPath,
    NFSVolumeSource,
    ProjectedVolumeSource,
    ServiceAccountTokenProjection,
    Volume,
)
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

HOST_PATH_TYPES = (
    "",
    "DirectoryOrCreate",
    "Directory",
    "FileOrCreate",
    "File",
    "Socket",
    "CharDevice",
    "BlockDevice",
)
# Fields that a downward API file can expose. Unlike variables, files can hold all labels or annotations, but no node
# fields.
FILE_FIELD_PATHS = (
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
)


def check_volumes(errors: FieldErrors, volumes: tuple[Volume, ...], path: str) -> None:
    names: set[str] = set()
    for index, volume in enumerate(volumes):
        item_path = f"{path}[{index}]"
        if not volume.name:
            errors.required(f"{item_path}.name")
        elif problem := syntax.label(volume.name):
            errors.invalid(f"{item_path}.name", volume.name, problem)
        elif volume.name in names:
            errors.duplicate(f"{item_path}.name", volume.name)
        names.add(volume.name)
        _check_source(errors, volume, item_path)


def sources_of(volume: Volume) -> list[str]:
    """Return the JSON names of the sources that a volume sets. A valid volume has exactly one."""
    return [
        field.name
        for field in fields_of(Volume).values()
        if field.name != "name" and getattr(volume, field.attribute) is not None
    ]


def _check_source(errors: FieldErrors, volume: Volume, path: str) -> None:
    sources = sources_of(volume)
    if not sources:
        errors.required(path, "must specify a volume type")
    for extra in sources[1:]:
        errors.forbidden(f"{path}.{extra}", "may not specify more than 1 volume type")
    if volume.empty_dir is not None:
        _check_size(errors, volume.empty_dir.size_limit, f"{path}.emptyDir.sizeLimit")
    if volume.host_path is not None:
        check_host_path(errors, volume.host_path, f"{path}.hostPath")
    if volume.nfs is not None:
        check_nfs(errors, volume.nfs, f"{path}.nfs")
    if volume.image is not None:
        _check_image(errors, volume.image, f"{path}.image")
    if volume.persistent_volume_claim is not None:
        _check_claim_name(errors, volume.persistent_volume_claim.claim_name, f"{path}.persistentVolumeClaim")
    if volume.ephemeral is not None and volume.ephemeral.volume_claim_template is None:
        errors.required(f"{path}.ephemeral.volumeClaimTemplate")
    if volume.config_map is not None:
        if not volume.config_map.name:
            errors.required(f"{path}.configMap.name")
        _check_items(errors, volume.config_map.items, volume.config_map.default_mode, f"{path}.configMap")
    if volume.secret is not None:
        if not volume.secret.secret_name:
            errors.required(f"{path}.secret.secretName")
        _check_items(errors, volume.secret.items, volume.secret.default_mode, f"{path}.secret")
    if volume.downward_api is not None:
        _check_mode(errors, volume.downward_api.default_mode, f"{path}.downwardAPI.defaultMode")
        _check_downward(errors, volume.downward_api.items, f"{path}.downwardAPI", set())
    if volume.projected is not None:
        _check_projected(errors, volume.projected, f"{path}.projected")


def _check_size(errors: FieldErrors, text: str | None, path: str) -> None:
    if text is None:
        return
    if not quantity.is_valid(text):
        errors.invalid(path, text, "must be a quantity such as 64Mi")
    elif quantity.parse(text) < 0:
        errors.invalid(path, text, "must be greater than or equal to 0")


def check_host_path(errors: FieldErrors, source: HostPathVolumeSource, path: str) -> None:
    if not source.path:
        errors.required(f"{path}.path")
    elif ".." in source.path.split("/"):
        errors.invalid(f"{path}.path", source.path, "must not contain '..'")
    errors.one_of(f"{path}.type", source.type, HOST_PATH_TYPES)


def check_nfs(errors: FieldErrors, source: NFSVolumeSource, path: str) -> None:
    if not source.server:
        errors.required(f"{path}.server")
    elif syntax.subdomain(source.server) and syntax.address(source.server):
        errors.invalid(f"{path}.server", source.server, "must be a host name or an IP address")
    if not source.path.startswith("/"):
        errors.invalid(f"{path}.path", source.path, "must be an absolute path")


def _check_image(errors: FieldErrors, source: ImageVolumeSource, path: str) -> None:
    if not source.reference:
        errors.required(f"{path}.reference")
    elif source.reference != source.reference.strip():
        errors.invalid(f"{path}.reference", source.reference, "must not have leading or trailing whitespace")
    errors.one_of(f"{path}.pullPolicy", source.pull_policy, ("Always", "IfNotPresent", "Never"))


def _check_claim_name(errors: FieldErrors, name: str, path: str) -> None:
    if not name:
        errors.required(f"{path}.claimName")
    elif problem := syntax.subdomain(name):
        errors.invalid(f"{path}.claimName", name, problem)


def _check_projected(errors: FieldErrors, source: ProjectedVolumeSource, path: str) -> None:
    _check_mode(errors, source.default_mode, f"{path}.defaultMode")
    used_paths: set[str] = set()
    for index, projection in enumerate(source.sources):
        item_path = f"{path}.sources[{index}]"
        named = [name for name in projection.__struct_fields__ if getattr(projection, name) is not None]
        if len(named) > 1:
            errors.forbidden(item_path, "may not specify more than 1 source")
        for name, entries in (("configMap", projection.config_map), ("secret", projection.secret)):
            if entries is None:
                continue
            if not entries.name:
                errors.required(f"{item_path}.{name}.name")
            _check_items(errors, entries.items, None, f"{item_path}.{name}", used_paths)
        if projection.downward_api is not None:
            _check_downward(errors, projection.downward_api.items, f"{item_path}.downwardAPI", used_paths)
        if projection.service_account_token is not None:
            _check_token(errors, projection.service_account_token, f"{item_path}.serviceAccountToken", used_paths)
        if (bundle := projection.cluster_trust_bundle) is not None:
            check_bundle_projection(errors, bundle, f"{item_path}.clusterTrustBundle")
            _check_file(errors, bundle.path, None, f"{item_path}.clusterTrustBundle", used_paths)
        if (certificate := projection.pod_certificate) is not None:
            check_certificate_projection(errors, certificate, f"{item_path}.podCertificate")
            for field, file in certificate.paths.items():
                _check_file_path(errors, file, f"{item_path}.podCertificate.{field}", used_paths)


def _check_token(errors: FieldErrors, source: ServiceAccountTokenProjection, path: str, used_paths: set[str]) -> None:
    _check_file(errors, source.path, None, path, used_paths)
    seconds = source.expiration_seconds
    if seconds is not None and not 600 <= seconds <= 2**32:
        errors.invalid(f"{path}.expirationSeconds", seconds, "must be between 600 (10 minutes) and 2^32")


def _check_downward(
    errors: FieldErrors, items: tuple[DownwardAPIVolumeFile, ...], path: str, used_paths: set[str]
) -> None:
    for index, item in enumerate(items):
        item_path = f"{path}.items[{index}]"
        _check_file(errors, item.path, item.mode, item_path, used_paths)
        if (item.field_ref is None) == (item.resource_field_ref is None):
            errors.required(item_path, "one of fieldRef and resourceFieldRef is required")
        if item.field_ref is not None:
            check_field_path(errors, item.field_ref.field_path, f"{item_path}.fieldRef.fieldPath", FILE_FIELD_PATHS)
        if item.resource_field_ref is not None and not item.resource_field_ref.container_name:
            errors.required(f"{item_path}.resourceFieldRef.containerName")


def _check_items(
    errors: FieldErrors,
    items: tuple[KeyToPath, ...],
    default_mode: int | None,
    path: str,
    used_paths: set[str] | None = None,
) -> None:
    """Check the mapping of keys to files.

    ``used_paths`` holds the paths of the volume's other sources, or is None if there are no other sources.
    """
    _check_mode(errors, default_mode, f"{path}.defaultMode")
    paths = set() if used_paths is None else used_paths
    for index, item in enumerate(items):
        item_path = f"{path}.items[{index}]"
        if not item.key:
            errors.required(f"{item_path}.key")
        _check_file(errors, item.path, item.mode, item_path, paths)


def _check_file(errors: FieldErrors, file: str, mode: int | None, path: str, used_paths: set[str]) -> None:
    _check_file_path(errors, file, f"{path}.path", used_paths)
    _check_mode(errors, mode, f"{path}.mode")


def _check_file_path(errors: FieldErrors, file: str, path: str, used_paths: set[str]) -> None:
    if not file:
        errors.required(path)
    else:
        check_inner_path(errors, file, path)
        if file.startswith(".."):
            errors.invalid(path, file, "must not start with '..'")
        elif file in used_paths:
            errors.invalid(path, file, "conflicting duplicate paths")
    used_paths.add(file)


def _check_mode(errors: FieldErrors, mode: int | None, path: str) -> None:
    if mode is not None and not 0 <= mode <= 0o777:
        errors.invalid(path, mode, "must be a number between 0 and 0777 (octal), both inclusive")
