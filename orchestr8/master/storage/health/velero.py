"""Detect claims whose data is missing from a Velero backup that says Completed. Pure.

Velero skips a claim without failing the backup: if file backups are not enabled, no running pod mounts the claim, or
its volume is a hostPath or a block device. Its snapshots cover only the volumes of CSI drivers. A claim therefore
counts as saved only if Velero's own objects say so. These are custom objects, so their fields may have any type.

Source: Velero 1.18, the kinds Backup, PodVolumeBackup and DataUpload.
"""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

import msgspec

from orchestr8.api.custom.object import CustomObject
from orchestr8.api.machinery import selectors
from orchestr8.api.meta import LabelSelector, Object
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import supports_backups
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.errors import BadRequest
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View

# Label of a backup or a claim. If it is "true", Velero is not expected to save the volume data.
OBJECTS_ONLY = "orchestr8.io/velero-objects-only"
_BACKUP, _FILE_BACKUP, _UPLOAD = "Backup.velero.io", "PodVolumeBackup.velero.io", "DataUpload.velero.io"
_KINDS = frozenset({_BACKUP, _FILE_BACKUP, _UPLOAD, "PersistentVolumeClaim", "PersistentVolume", "Pod"})
_EXCLUDED = "velero.io/exclude-from-backup"
_RESTORED_FROM = "velero.io/backup-name"
_PATTERN_CHARS = 253  # fnmatch takes quadratic time to compile a pattern
_CLAIM_RESOURCE = ("persistentvolumeclaims", "persistentvolumeclaim", "pvc")
_VOLUME_RESOURCE = ("persistentvolumes", "persistentvolume", "pv")

_Name = tuple[str, str]  # namespace and name


class _Claim(msgspec.Struct, frozen=True):
    """A bound claim. Velero selects it by its own labels or by those of a pod that uses it."""

    namespace: str
    name: str
    volume: PersistentVolume
    created_seconds: float
    label_sets: tuple[Mapping[str, str], ...]
    restored_from: str  # the name of a backup, or ""


def incomplete_backups(view: View) -> list[Problem]:
    """Return a problem for each claim that existing backups selected but did not save."""
    return view.derived(_KINDS, _incomplete_backups) if view.count(_BACKUP) else []


def _incomplete_backups(view: View) -> list[Problem]:
    claims, saved = _claims_by_namespace(view), _saved_claims(view)
    restored = [each for group in claims.values() for each in group if each.restored_from]
    missing: dict[_Name, tuple[_Claim, list[CustomObject]]] = {}
    for backup in sorted(_completed(view, _BACKUP), key=lambda each: each.metadata.created_seconds):
        if backup.metadata.labels.get(OBJECTS_ONLY) == "true":
            continue
        own = saved.get((backup.metadata.namespace, backup.metadata.name), set())
        unsaved = [each for each in _selected(backup, claims) if (each.namespace, each.name) not in own]
        for claim in (*_without_snapshots(backup, unsaved), *_restored_empty(backup, restored, own)):
            missing.setdefault((claim.namespace, claim.name), (claim, []))[1].append(backup)
    return [_problem(claim, backups) for claim, backups in missing.values()]


def _problem(claim: _Claim, backups: Sequence[CustomObject]) -> Problem:
    newest, arguments = backups[-1].metadata.name, f"{claim.name} -n {claim.namespace}"
    which = f"{len(backups)} Velero backups say" if len(backups) > 1 else "a Velero backup says"
    accept = f"orchestr8 label pvc {arguments} {OBJECTS_ONLY}=true"
    return Problem(
        reason="VeleroBackupIncomplete",
        cause=f"{which} Completed without this claim's data: the newest is {newest}. Velero copies files only with "
        "--default-volumes-to-fs-backup, only from running pods, and never from a hostPath or block volume",
        hurts=affected_object("PersistentVolumeClaim", claim.namespace, claim.name),
        remedy=f"orchestr8 volume backup {arguments}  # then delete Velero's incomplete backups, or run: {accept}"
        if supports_backups(claim.volume)
        else f"{accept}  # once the data has another backup",
        since=backups[0].metadata.creation_timestamp,
        lasting=True,
    )


def _claims_by_namespace(view: View) -> dict[str, list[_Claim]]:
    """Return the bound claims, except those that the user has excluded from Velero's backups."""
    pod_labels: dict[_Name, list[Mapping[str, str]]] = defaultdict(list)
    for pod in view.list(Pod):
        for use in claims_of(pod):
            pod_labels[pod.metadata.namespace, use.claim].append(pod.metadata.labels)
    claims: dict[str, list[_Claim]] = defaultdict(list)
    for claim in view.list(PersistentVolumeClaim):
        meta, volume = claim.metadata, view.get(PersistentVolume, "", claim.spec.volume_name or "")
        name = meta.namespace, meta.name
        if volume is not None and "true" not in (meta.labels.get(_EXCLUDED), meta.labels.get(OBJECTS_ONLY)):
            created_seconds = max(meta.created_seconds, volume.metadata.created_seconds)
            label_sets, restored_from = (meta.labels, *pod_labels[name]), meta.labels.get(_RESTORED_FROM, "")
            claims[meta.namespace].append(_Claim(*name, volume, created_seconds, label_sets, restored_from))
    return claims


def _saved_claims(view: View) -> dict[_Name, set[_Name]]:
    """Return the claims whose data each backup has copied."""
    copies: list[tuple[Object, _Name]] = []
    for each in _completed(view, _FILE_BACKUP):
        ephemeral_claim = f"{_field(each.spec, 'pod', 'name')}-{_field(each.spec, 'volume')}"
        claim = each.metadata.annotations.get("velero.io/pvc-name", ephemeral_claim)
        copies.append((each, (str(_field(each.spec, "pod", "namespace")), claim)))
    for each in _completed(view, _UPLOAD):
        copies.append((each, (str(_field(each.spec, "sourceNamespace")), str(_field(each.spec, "sourcePVC")))))
    saved: dict[_Name, set[_Name]] = defaultdict(set)
    for copy, name in copies:
        for owner in copy.metadata.owner_references:
            saved[copy.metadata.namespace, owner.name].add(name)
    return saved


def _selected(backup: CustomObject, claims: Mapping[str, Sequence[_Claim]]) -> Iterator[_Claim]:
    """Yield the claims that existed when the backup started, and that its filters include."""
    if not _includes_claims(backup.spec):
        return
    included, excluded = _patterns(backup.spec, "includedNamespaces"), _patterns(backup.spec, "excludedNamespaces")
    started_seconds, alternatives = _started_seconds(backup), _label_selectors(backup.spec)
    for namespace, candidates in claims.items():
        if _matches([namespace], included or ["*"]) and not _matches([namespace], excluded):
            for claim in candidates:
                has_labels = any(each.matches(labels) for each in alternatives for labels in claim.label_sets)
                if claim.created_seconds <= started_seconds and (has_labels or not alternatives):
                    yield claim


def _without_snapshots(backup: CustomObject, claims: Sequence[_Claim]) -> Sequence[_Claim]:
    """Drop the CSI claims if the backup has enough snapshots for all of them. Velero keeps only their number."""
    others = [each for each in claims if each.volume.spec.csi is None]
    return others if len(claims) - len(others) <= _snapshot_count(backup) else claims


def _restored_empty(backup: CustomObject, restored: Sequence[_Claim], saved: set[_Name]) -> list[_Claim]:
    """Return the claims that were restored from the backup without data. A restore may rename their namespace.

    A restored claim can have another class than the original, so any snapshot may be its source.
    """
    if _snapshot_count(backup) or _field(backup.spec, "snapshotMoveData"):
        return []
    names, started_seconds = {name for _, name in saved}, _started_seconds(backup)
    own = (each for each in restored if each.restored_from == backup.metadata.name)
    return [each for each in own if each.created_seconds > started_seconds and each.name not in names]


def _snapshot_count(backup: CustomObject) -> int:
    counts = (_field(backup.status, name) for name in ("csiVolumeSnapshotsCompleted", "volumeSnapshotsCompleted"))
    return sum(each for each in counts if isinstance(each, int))


def _includes_claims(spec: Any) -> bool:
    included = [*_patterns(spec, "includedResources"), *_patterns(spec, "includedNamespaceScopedResources")]
    excluded = [*_patterns(spec, "excludedResources"), *_patterns(spec, "excludedNamespaceScopedResources")]
    return _matches((*_CLAIM_RESOURCE, *_VOLUME_RESOURCE), included or ["*"]) and not _matches(
        _CLAIM_RESOURCE, excluded
    )


def _label_selectors(spec: Any) -> list[selectors.Selector]:
    """Return the selectors of which one must match. There are none if the backup selects everything."""
    single = _field(spec, "labelSelector")
    try:
        given = msgspec.convert([single] if single else _field(spec, "orLabelSelectors") or [], list[LabelSelector])
        return [selectors.from_object(each) for each in given]
    except (msgspec.ValidationError, BadRequest):
        return []


def _started_seconds(backup: CustomObject) -> float:
    try:
        return dt.datetime.fromisoformat(_field(backup.status, "startTimestamp")).timestamp()
    except (TypeError, ValueError, OverflowError):
        return backup.metadata.created_seconds


def _completed(view: View, kind: str) -> list[CustomObject]:
    objects = (stored.obj for stored in view.stored_list(kind))
    return [each for each in objects if isinstance(each, CustomObject) and _field(each.status, "phase") == "Completed"]


def _patterns(spec: Any, name: str) -> list[str]:
    value = _field(spec, name)
    return [str(each).lower() for each in value] if isinstance(value, list) else []


def _matches(names: Iterable[str], patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(name, each) for name in names for each in patterns if len(each) <= _PATTERN_CHARS)


def _field(value: Any, *path: str) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value
