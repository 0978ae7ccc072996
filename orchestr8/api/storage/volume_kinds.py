"""Table columns and Kind definitions for claims, volumes and storage classes."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable

from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import Object
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, class_of
from orchestr8.api.storage.volume_validation import (
    check_claim,
    check_claim_update,
    check_class,
    check_class_update,
    check_volume,
    check_volume_update,
    default_claim,
    default_class,
    default_volume,
)

_ABBREVIATIONS = {"ReadWriteOnce": "RWO", "ReadOnlyMany": "ROX", "ReadWriteMany": "RWX", "ReadWriteOncePod": "RWOP"}
_UNSET = "<unset>"


def access_modes(modes: Iterable[str]) -> str:
    """Abbreviate access modes, always in the same order: ``("ReadWriteOnce", "ReadOnlyMany")`` becomes ``RWO,ROX``."""
    present = set(modes)
    return ",".join(short for mode, short in _ABBREVIATIONS.items() if mode in present)


def is_default(storage_class: StorageClass) -> bool:
    return storage_class.metadata.annotations.get(storage.DEFAULT_CLASS) == "true"


def _claim_row(claim: PersistentVolumeClaim, now: dt.datetime) -> list[Cell]:
    status, bound = claim.status, bool(claim.spec.volume_name)
    return [
        claim.metadata.name,
        _phase(claim, status.phase),
        claim.spec.volume_name or "",
        status.capacity.get("storage", "") if bound else "",
        access_modes(status.access_modes) if bound else "",
        class_of(claim) or "",
        claim.spec.volume_attributes_class_name or _UNSET,
        age(claim.metadata.creation_timestamp, now),
        claim.spec.volume_mode or _UNSET,
    ]


def _volume_row(volume: PersistentVolume, now: dt.datetime) -> list[Cell]:
    spec, claim = volume.spec, volume.spec.claim_ref
    return [
        volume.metadata.name,
        spec.capacity.get("storage", ""),
        access_modes(spec.access_modes),
        spec.persistent_volume_reclaim_policy or "",
        _phase(volume, volume.status.phase),
        f"{claim.namespace}/{claim.name}" if claim is not None else "",
        class_of(volume) or "",
        spec.volume_attributes_class_name or _UNSET,
        volume.status.reason or "",
        age(volume.metadata.creation_timestamp, now),
        spec.volume_mode or _UNSET,
    ]


def _class_row(storage_class: StorageClass, now: dt.datetime) -> list[Cell]:
    name = storage_class.metadata.name
    return [
        f"{name} (default)" if is_default(storage_class) else name,
        storage_class.provisioner,
        storage_class.reclaim_policy or "Delete",
        storage_class.volume_binding_mode or "Immediate",
        "true" if storage_class.allow_volume_expansion else "false",
        age(storage_class.metadata.creation_timestamp, now),
    ]


def _phase(obj: Object, phase: str | None) -> str:
    return "Terminating" if obj.metadata.deletion_timestamp is not None else phase or ""


_ATTRIBUTES = Column("VolumeAttributesClass", "Name of the VolumeAttributesClass.")
_MODE = Column("VolumeMode", "Filesystem or Block.", priority=1)


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=PersistentVolumeClaim,
        short_names=("pvc",),
        subresources=(STATUS,),
        defaults=default_claim,
        validate=check_claim,
        validate_update=check_claim_update,
        columns=(
            NAME,
            Column("Status", "Pending, Bound, Lost or Terminating."),
            Column("Volume", "The volume that the claim is bound to."),
            Column("Capacity", "Size of the volume."),
            Column("Access Modes", "Access modes of the volume."),
            Column("StorageClass", "Name of the StorageClass."),
            _ATTRIBUTES,
            AGE,
            _MODE,
        ),
        row=_claim_row,
    ),
    Kind(
        cls=PersistentVolume,
        short_names=("pv",),
        namespaced=False,
        subresources=(STATUS,),
        defaults=default_volume,
        validate=check_volume,
        validate_update=check_volume_update,
        columns=(
            NAME,
            Column("Capacity", "Size of the volume."),
            Column("Access Modes", "Access modes of the volume."),
            Column("Reclaim Policy", "What happens to the volume when its claim is deleted."),
            Column("Status", "Available, Bound, Released or Failed."),
            Column("Claim", "The claim that the volume is bound to."),
            Column("StorageClass", "Name of the StorageClass."),
            _ATTRIBUTES,
            Column("Reason", "Why the volume is in this state."),
            AGE,
            _MODE,
        ),
        row=_volume_row,
    ),
    Kind(
        cls=StorageClass,
        short_names=("sc",),
        namespaced=False,
        defaults=default_class,
        validate=check_class,
        validate_update=check_class_update,
        columns=(
            NAME,
            Column("Provisioner", "Provisioner that creates the volumes."),
            Column("ReclaimPolicy", "What happens to a volume when its claim is deleted."),
            Column("VolumeBindingMode", "When a volume is created."),
            Column("AllowVolumeExpansion", "Whether claims may be resized later."),
            AGE,
        ),
        row=_class_row,
    ),
)
