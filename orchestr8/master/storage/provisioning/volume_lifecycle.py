"""Protect claims and volumes that are in use, and reclaim a volume after its claim is deleted. Pure.

Source: Kubernetes, "Persistent Volumes" (storage object in use protection, reclaiming).
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import with_metadata, without_finalizer
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, uses_claim
from orchestr8.api.storage import claim as claims
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import is_managed
from orchestr8.api.storage.nas import NFS_FINALIZER
from orchestr8.api.storage.volume import BUSY, NAMESPACE_UID, NODE_FINALIZER, PersistentVolume, PersistentVolumeStatus
from orchestr8.master.controllers import Moment
from orchestr8.master.state.batches import key_of
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Remove, Update, UpdateStatus
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one claim or one volume."""
    if key.kind == "PersistentVolumeClaim":
        claim = view.get(PersistentVolumeClaim, key.namespace, key.name)
        return _reconcile_claim(view, claim) if claim is not None else NOTHING
    volume = view.get(PersistentVolume, "", key.name)
    if volume is None:
        return NOTHING
    if BUSY in volume.metadata.annotations:
        return _expire_busy_mark(volume, now.wall)
    return _reconcile_volume(view, volume, now.wall)


def affected(change: Change, view: View) -> Iterator[Key]:
    sides = [side.obj for side in (change.before, change.after) if side is not None]
    match sides[-1]:
        case PersistentVolume():
            yield change.key
        case PersistentVolumeClaim():
            yield change.key
            for side in sides:
                if isinstance(side, PersistentVolumeClaim) and side.spec.volume_name:
                    yield Key("PersistentVolume", "", side.spec.volume_name)
        case Pod() as pod if change.after is None or pod.has_finished:
            for use in claims_of(pod):
                yield Key("PersistentVolumeClaim", pod.metadata.namespace, use.claim)
        case Node() if change.after is None:
            yield from all_keys(view)


def all_keys(view: View) -> Iterator[Key]:
    for claim in view.list(PersistentVolumeClaim):
        if claim.metadata.deletion_timestamp is not None:
            yield key_of(claim)
    for volume in view.list(PersistentVolume):
        yield key_of(volume)


def _reconcile_claim(view: View, claim: PersistentVolumeClaim) -> Plan:
    meta = claim.metadata
    if meta.deletion_timestamp is None or claims.PROTECTION not in meta.finalizers:
        return NOTHING
    if any(_is_using(pod, meta.name) for pod in view.list(Pod, meta.namespace)):
        return NOTHING
    return Plan((Update(without_finalizer(claim, claims.PROTECTION)),))


def _is_using(pod: Pod, claim_name: str) -> bool:
    """Return whether the pod uses the claim. Unscheduled and finished pods do not count."""
    return bool(pod.spec.node_name) and not pod.has_finished and uses_claim(pod, claim_name)


def _expire_busy_mark(volume: PersistentVolume, now: datetime) -> Plan:
    """Remove an expired busy annotation. A running move or restore keeps renewing it."""
    until = _busy_until(volume)
    if now < until:
        return Plan(wake_at=until)
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key != BUSY}
    return Plan((Update(with_metadata(volume, annotations=annotations)),))


def _busy_until(volume: PersistentVolume) -> datetime:
    """Return the expiry time in the busy annotation. An invalid time counts as expired."""
    text = volume.metadata.annotations[BUSY].partition(" ")[0]
    try:
        return datetime.fromisoformat(text).astimezone(UTC)
    except (ValueError, OverflowError):
        return datetime.min.replace(tzinfo=UTC)


def _reconcile_volume(view: View, volume: PersistentVolume, now: datetime) -> Plan:
    reference = volume.spec.claim_ref
    claim = view.get(PersistentVolumeClaim, reference.namespace or "", reference.name or "") if reference else None
    if reference is not None and reference.uid and (claim is None or claim.metadata.uid != reference.uid):
        return _reclaim(view, volume, now)
    is_bound = claim is not None and reference is not None and bool(reference.uid)
    if volume.metadata.deletion_timestamp is not None:
        return NOTHING if is_bound else _finalize(view, volume)
    plan = _set_phase(volume, "Bound" if is_bound else "Available", now)
    return _record_namespace(view, volume, claim) if claim is not None and is_bound and not plan.writes else plan


def _record_namespace(view: View, volume: PersistentVolume, claim: PersistentVolumeClaim) -> Plan:
    """Record who owns the data. The namespace may be gone by the time that the node moves the data to its trash."""
    namespace, annotations = view.get(Namespace, "", claim.metadata.namespace), volume.metadata.annotations
    if namespace is None or not is_managed(volume) or annotations.get(NAMESPACE_UID, "") == namespace.metadata.uid:
        return NOTHING
    return Plan((Update(with_metadata(volume, annotations={**annotations, NAMESPACE_UID: namespace.metadata.uid})),))


def _reclaim(view: View, volume: PersistentVolume, now: datetime) -> Plan:
    if volume.metadata.deletion_timestamp is not None:
        return _finalize(view, volume)
    if volume.spec.persistent_volume_reclaim_policy != "Delete":
        return _set_phase(volume, "Released", now)
    if not is_managed(volume):
        if storage.PROVISIONED_BY in volume.metadata.annotations:  # its provisioner deletes it once it is Released
            return _set_phase(volume, "Released", now)
        reason = (
            "no provisioner can delete this volume: delete the data and the volume manually, or set the reclaim "
            "policy to Retain"
        )
        plan = _set_phase(volume, "Failed", now, reason)
        events = (PlannedEvent(volume, "Warning", "VolumeFailedDelete", reason),) if plan.writes else ()
        return msgspec.structs.replace(plan, events=events)
    return Plan((Remove(volume),))


def _finalize(view: View, volume: PersistentVolume) -> Plan:
    """Remove the finalizers of a deleted volume that is no longer bound.

    The node finalizer stays until the node deletes the directory, unless the policy is Retain or the node is gone.
    """
    freed = without_finalizer(volume, storage.PROTECTION)
    # A volume that was never created has no data, and its server may not even exist.
    if (
        volume.spec.persistent_volume_reclaim_policy == "Retain"
        or storage.DIRECTORY_CREATED not in freed.metadata.annotations
    ):
        freed = without_finalizer(freed, NFS_FINALIZER)
    events: tuple[PlannedEvent, ...] = ()
    if NODE_FINALIZER in volume.metadata.finalizers:
        if volume.spec.persistent_volume_reclaim_policy == "Retain":
            freed = without_finalizer(freed, NODE_FINALIZER)
        elif node_holding(volume, view.list(Node)) is None:
            freed = without_finalizer(freed, NODE_FINALIZER)
            message = (
                f"node {storage.node_of(volume)} is no longer in the cluster, so the volume's directory was not deleted"
            )
            events = (PlannedEvent(volume, "Warning", "VolumeFailedDelete", message),)
    return Plan((Update(freed),), events) if freed != volume else NOTHING


def _set_phase(volume: PersistentVolume, phase: str, now: datetime, message: str | None = None) -> Plan:
    if volume.status.phase == phase:
        return NOTHING
    status = PersistentVolumeStatus(phase=phase, message=message, last_phase_transition_time=to_seconds(now))
    return Plan((UpdateStatus(msgspec.structs.replace(volume, status=status)),))
