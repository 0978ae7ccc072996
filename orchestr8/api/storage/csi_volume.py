"""A typed view of the ``csi`` source of a PersistentVolume or a pod's volume. Pure.

The object classes keep the source as a dict, because users' programs read it that way, and earlier releases stored it
without validation. Source: the Kubernetes API reference, "CSIPersistentVolumeSource" and "CSIVolumeSource".
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any

import msgspec

from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.validation.common import check_text, driver_name
from orchestr8.api.validation.field_errors import FieldErrors

CSI_FEATURE = "CSIVolumes"  # in a node's declaredFeatures: the worker calls CSI drivers
REPLACED_PREFIX = ".orchestr8-replaced-"  # of the directory in which a restore keeps a volume's previous files


class CsiSecretReference(msgspec.Struct, frozen=True):
    name: str = ""
    namespace: str = ""


class CsiSource(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The fields that nodes use. An inline volume has no handle, and only a publish Secret in its pod's namespace."""

    driver: str = ""
    volume_handle: str = ""
    fs_type: str = ""
    read_only: bool = False
    volume_attributes: dict[str, str] = {}
    node_stage_secret_ref: CsiSecretReference | None = None
    node_publish_secret_ref: CsiSecretReference | None = None
    node_expand_secret_ref: CsiSecretReference | None = None

    @property
    def unique_name(self) -> str:
        """Return the volume's name in a node's ``volumesInUse`` and ``volumesAttached``."""
        return f"kubernetes.io/csi/{self.driver}^{self.volume_handle}"

    def attachment_name(self, node: str) -> str:
        return "csi-" + hashlib.sha256(f"{self.volume_handle}{self.driver}{node}".encode()).hexdigest()


def csi_source(fields: Mapping[str, Any] | None) -> CsiSource | None:
    """Return the source, or None if it is absent or invalid."""
    if fields is None:
        return None
    try:
        source = _convert(fields)
    except msgspec.ValidationError:
        return None
    return source if source.driver and not driver_name(source.driver) else None


def source_named(unique_name: str) -> CsiSource:
    """Return the driver and handle in a ``unique_name``."""
    driver, _, handle = unique_name.removeprefix("kubernetes.io/csi/").partition("^")
    return CsiSource(driver=driver, volume_handle=handle)


def is_read_only(volume: PersistentVolume) -> bool:
    return volume.spec.access_modes == ("ReadOnlyMany",) or bool((volume.spec.csi or {}).get("readOnly"))


def allows_many_nodes(volume: PersistentVolume) -> bool:
    """ReadOnlyMany counts only if no pod can write, or a volume that also lists ReadWriteOnce could get two writers."""
    modes = volume.spec.access_modes
    return "ReadWriteMany" in modes or ("ReadOnlyMany" in modes and is_read_only(volume))


def check_persistent_source(errors: FieldErrors, fields: Mapping[str, Any], path: str) -> None:
    try:
        source = _convert(fields)
    except msgspec.ValidationError as error:
        errors.invalid(path, dict(fields), str(error))
        return
    check_text(errors, f"{path}.driver", source.driver, driver_name)
    if not source.volume_handle:
        errors.required(f"{path}.volumeHandle")
    for field, reference in fields.items():
        if field.endswith("SecretRef") and isinstance(reference, dict):
            for part in ("name", "namespace"):
                if not reference.get(part):
                    errors.required(f"{path}.{field}.{part}")


def _convert(fields: Mapping[str, Any]) -> CsiSource:
    return msgspec.convert({name: value for name, value in fields.items() if value is not None}, CsiSource)
