"""Defaults and validation for PersistentVolumeClaim, PersistentVolume and StorageClass. Source: the API reference."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from orchestr8.api.fields import change, fill
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.shape import fields_of
from orchestr8.api.meta import with_finalizer
from orchestr8.api.pods.placement_validation import check_node_term
from orchestr8.api.pods.volume_validation import check_host_path, check_nfs
from orchestr8.api.pods.volumes import NFSVolumeSource
from orchestr8.api.storage import claim as claims
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, PersistentVolumeClaimSpec, storage_of
from orchestr8.api.storage.csi_volume import check_persistent_source
from orchestr8.api.storage.growth import check_growth_annotations
from orchestr8.api.storage.layout import BTRFS, EXT4
from orchestr8.api.storage.nas import NFS_PROVISIONER
from orchestr8.api.storage.replication import COPIES_PARAMETER
from orchestr8.api.storage.volume import PersistentVolume, PersistentVolumeSpec, StorageClass
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_selector

_OLD_SOURCES = (("", "PersistentVolumeClaim"), ("snapshot.storage.k8s.io", "VolumeSnapshot"))


def default_claim(claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
    claim = with_finalizer(claim, claims.PROTECTION)
    spec = _with_both_sources(default_claim_spec(claim.spec))
    return change(claim, spec=spec, status=fill(claim.status, phase="Pending"))


def _with_both_sources(spec: PersistentVolumeClaimSpec) -> PersistentVolumeClaimSpec:
    """Return the spec with its data source in both fields, because provisioners may read either.

    The older field on its own supports only claims and snapshots, and Kubernetes drops any other value from it.
    """
    local, reference = spec.data_source, spec.data_source_ref
    if reference is not None:
        same = claims.TypedLocalObjectReference(api_group=reference.api_group, kind=reference.kind, name=reference.name)
        return spec if reference.namespace else fill(spec, data_source=same)
    if local is None or (local.api_group or "", local.kind) not in _OLD_SOURCES:
        return change(spec, data_source=None)
    reference = claims.TypedObjectReference(api_group=local.api_group, kind=local.kind, name=local.name)
    return change(spec, data_source_ref=reference)


def default_claim_spec(spec: PersistentVolumeClaimSpec) -> PersistentVolumeClaimSpec:
    """Apply a claim's defaults, except the StorageClass, which admission and the volume controller set."""
    return fill(spec, volume_mode="Filesystem")


def default_volume(volume: PersistentVolume) -> PersistentVolume:
    volume = with_finalizer(volume, storage.PROTECTION)
    spec = fill(volume.spec, volume_mode="Filesystem", persistent_volume_reclaim_policy="Retain")
    if spec.host_path is not None and spec.host_path.type is None:
        spec = change(spec, host_path=change(spec.host_path, type=""))
    return change(volume, spec=spec, status=fill(volume.status, phase="Pending"))


def default_class(storage_class: StorageClass) -> StorageClass:
    return fill(storage_class, reclaim_policy="Delete", volume_binding_mode="Immediate")


ACCESS_MODES = ("ReadWriteOnce", "ReadOnlyMany", "ReadWriteMany", "ReadWriteOncePod")
VOLUME_MODES = ("Filesystem", "Block")
MOUNTED = ("csi", "hostPath", "local", "nfs")
# Fields of a volume's spec that are not volume sources.
_NOT_SOURCES = frozenset(
    (
        "accessModes",
        "capacity",
        "claimRef",
        "mountOptions",
        "nodeAffinity",
        "persistentVolumeReclaimPolicy",
        "storageClassName",
        "volumeAttributesClassName",
        "volumeMode",
    )
)


def check_claim(errors: FieldErrors, claim: PersistentVolumeClaim) -> None:
    check_claim_spec(errors, claim.spec, "spec")
    check_growth_annotations(errors, claim)


def check_claim_spec(errors: FieldErrors, spec: PersistentVolumeClaimSpec, path: str) -> None:
    _check_modes(errors, spec.access_modes, f"{path}.accessModes")
    resources = spec.resources
    _check_size(errors, resources.requests if resources is not None else {}, f"{path}.resources.requests")
    if resources is not None and "storage" in resources.limits:
        _check_size(errors, resources.limits, f"{path}.resources.limits")
    if spec.selector is not None:
        check_selector(errors, spec.selector, f"{path}.selector")
    _check_name(errors, spec.storage_class_name, f"{path}.storageClassName")
    errors.one_of(f"{path}.volumeMode", spec.volume_mode, VOLUME_MODES)


def check_claim_update(errors: FieldErrors, old: PersistentVolumeClaim, new: PersistentVolumeClaim) -> None:
    """Allow only a larger size, other attributes on a bound claim, and setting an unset class or volume name."""
    allowed = msgspec.structs.replace(new.spec, resources=old.spec.resources)
    if old.status.phase == "Bound":
        allowed = change(allowed, volume_attributes_class_name=old.spec.volume_attributes_class_name)
    if old.status.current_volume_attributes_class_name and not new.spec.volume_attributes_class_name:
        errors.forbidden(
            "spec.volumeAttributesClassName", "cannot be unset once the attributes are applied to the volume"
        )
    if not old.spec.volume_name:
        allowed = msgspec.structs.replace(allowed, volume_name=old.spec.volume_name)
    if old.spec.storage_class_name is None:
        allowed = msgspec.structs.replace(allowed, storage_class_name=None)
    if allowed != old.spec:
        errors.forbidden(
            "spec",
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims",
        )
    before, after = storage_of(old), storage_of(new)
    if before == after or not quantity.is_valid(after):
        return
    if quantity.parse(after) < quantity.parse(before):
        errors.forbidden("spec.resources.requests.storage", "field can not be less than its previous value")
    elif old.status.phase != "Bound":
        errors.forbidden("spec.resources.requests.storage", "only a bound claim can be resized")


def check_volume(errors: FieldErrors, volume: PersistentVolume) -> None:
    spec = volume.spec
    _check_size(errors, spec.capacity, "spec.capacity")
    _check_modes(errors, spec.access_modes, "spec.accessModes")
    errors.one_of(
        "spec.persistentVolumeReclaimPolicy",
        spec.persistent_volume_reclaim_policy,
        ("Retain", "Delete", "Recycle"),
        optional=False,
    )
    errors.one_of("spec.volumeMode", spec.volume_mode, VOLUME_MODES)
    _check_name(errors, spec.storage_class_name, "spec.storageClassName")
    sources = sources_of(spec)
    if not sources:
        errors.required("spec", "must specify a volume type")
    for extra in sources[1:]:
        errors.forbidden(f"spec.{extra}", "may not specify more than 1 volume type")
    if spec.host_path is not None:
        check_host_path(errors, spec.host_path, "spec.hostPath")
    if spec.csi is not None:
        check_persistent_source(errors, spec.csi, "spec.csi")
    if spec.nfs is not None:
        check_nfs(errors, spec.nfs, "spec.nfs")
    if spec.local is not None:
        if not spec.local.path:
            errors.required("spec.local.path")
        elif ".." in spec.local.path.split("/"):
            errors.invalid("spec.local.path", spec.local.path, "must not contain '..'")
        if spec.node_affinity is None or spec.node_affinity.required is None:
            errors.required("spec.nodeAffinity", "Local volume requires node affinity")
    _check_affinity(errors, spec)


def check_volume_update(errors: FieldErrors, old: PersistentVolume, new: PersistentVolume) -> None:
    for name in sources_of(old.spec) + sources_of(new.spec):
        attribute = next(field.attribute for field in fields_of(PersistentVolumeSpec).values() if field.name == name)
        if getattr(old.spec, attribute) != getattr(new.spec, attribute):
            errors.forbidden(f"spec.{name}", "spec.persistentvolumesource is immutable after creation")
    if old.spec.volume_mode != new.spec.volume_mode:
        errors.invalid("spec.volumeMode", new.spec.volume_mode, "field is immutable")
    if old.spec.node_affinity is not None and old.spec.node_affinity != new.spec.node_affinity:
        errors.invalid("spec.nodeAffinity", new.spec.node_affinity, "field is immutable")


def check_class(errors: FieldErrors, storage_class: StorageClass) -> None:
    if not storage_class.provisioner:
        errors.required("provisioner")
    elif problem := syntax.qualified_name(storage_class.provisioner):
        errors.invalid("provisioner", storage_class.provisioner, problem)
    if storage_class.provisioner == storage.DISK_PROVISIONER:
        errors.one_of(
            "parameters[fsType]", storage_class.parameters.get("fsType", BTRFS), (BTRFS, EXT4), optional=False
        )
        copies = storage_class.parameters.get(COPIES_PARAMETER, "1")
        errors.one_of(f"parameters[{COPIES_PARAMETER}]", copies, ("1", "2"), optional=False)
        for name in sorted(storage_class.parameters.keys() - {"fsType", COPIES_PARAMETER}):
            message = f"{storage.DISK_PROVISIONER} has only the parameters fsType and copies"
            errors.forbidden(f"parameters[{name}]", message)
    if storage_class.provisioner == NFS_PROVISIONER:
        parameters = storage_class.parameters
        check_nfs(
            errors, NFSVolumeSource(server=parameters.get("server", ""), path=parameters.get("path", "")), "parameters"
        )
        for name in sorted(parameters.keys() - {"server", "path"}):
            errors.forbidden(f"parameters[{name}]", f"{NFS_PROVISIONER} has only the parameters server and path")
    errors.one_of("reclaimPolicy", storage_class.reclaim_policy, ("Delete", "Retain"), optional=False)
    errors.one_of(
        "volumeBindingMode", storage_class.volume_binding_mode, ("Immediate", "WaitForFirstConsumer"), optional=False
    )


def check_class_update(errors: FieldErrors, old: StorageClass, new: StorageClass) -> None:
    for name, before, after in (
        ("provisioner", old.provisioner, new.provisioner),
        ("parameters", old.parameters, new.parameters),
        ("reclaimPolicy", old.reclaim_policy, new.reclaim_policy),
        ("volumeBindingMode", old.volume_binding_mode, new.volume_binding_mode),
    ):
        if before != after:
            errors.forbidden(name, "updates to this field are forbidden")


def sources_of(spec: PersistentVolumeSpec) -> list[str]:
    """Return the JSON names of the volume sources that a spec sets. A valid spec has exactly one."""
    return [
        field.name
        for field in fields_of(PersistentVolumeSpec).values()
        if field.name not in _NOT_SOURCES and getattr(spec, field.attribute) is not None
    ]


def unsupported_sources() -> list[str]:
    """Return the volume sources that Kubernetes defines but we do not support."""
    return [name for name in fields_of(PersistentVolumeSpec) if name not in _NOT_SOURCES and name not in MOUNTED]


def _check_affinity(errors: FieldErrors, spec: PersistentVolumeSpec) -> None:
    required = spec.node_affinity.required if spec.node_affinity is not None else None
    if required is None:
        return
    path = "spec.nodeAffinity.required.nodeSelectorTerms"
    if not required.node_selector_terms:
        errors.required(path, "must have at least one node selector term")
    for index, term in enumerate(required.node_selector_terms):
        check_node_term(errors, term, f"{path}[{index}]")


def _check_modes(errors: FieldErrors, modes: tuple[str, ...], path: str) -> None:
    if not modes:
        errors.required(path, "at least 1 access mode is required")
    for index, mode in enumerate(modes):
        if mode not in ACCESS_MODES:
            errors.not_supported(f"{path}[{index}]", mode, ACCESS_MODES)
    if "ReadWriteOncePod" in modes and len(modes) > 1:
        errors.forbidden(path, "may not use ReadWriteOncePod with other access modes")


def _check_size(errors: FieldErrors, amounts: Mapping[str, str], path: str) -> None:
    text = amounts.get("storage")
    if text is None:
        errors.required(f"{path}[storage]")
    elif not quantity.is_valid(text):
        errors.invalid(f"{path}[storage]", text, "must be a quantity such as 10Gi")
    elif quantity.parse(text) <= 0:
        errors.invalid(f"{path}[storage]", text, "must be greater than zero")


def _check_name(errors: FieldErrors, name: str | None, path: str) -> None:
    if name and (problem := syntax.subdomain(name)):
        errors.invalid(path, name, problem)
