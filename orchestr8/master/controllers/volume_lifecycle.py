"""Protect claims and volumes that are in use, and reclaim a volume when its claim has gone. Pure.

Source: Kubernetes, "Persistent Volumes" (storage object in use protection, reclaiming).
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import with_metadata, without_finalizer
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, uses_claim
from orchestr8.api.storage import claim as claims
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import BUSY, NODE_FINALIZER, PersistentVolume, PersistentVolumeStatus
from orchestr8.clock import to_seconds
from orchestr8.master.batches import key_of
from orchestr8.master.controllers import Moment
from orchestr8.master.volume_matching import node_holding
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Remove, Update, UpdateStatus
from orchestr8.store.view import Change, View


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Plan one claim or one volume."""
    if key.kind == "PersistentVolumeClaim":
        claim = view.get(PersistentVolumeClaim, key.namespace, key.name)
        return _claim(view, claim) if claim is not None else NOTHING
    volume = view.get(PersistentVolume, "", key.name)
    if volume is None:
        return NOTHING
    if BUSY in volume.metadata.annotations:
        return _busy(volume, now.wall)
    return _volume(view, volume, now.wall)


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


def _claim(view: View, claim: PersistentVolumeClaim) -> Plan:
    meta = claim.metadata
    if meta.deletion_timestamp is None or claims.PROTECTION not in meta.finalizers:
        return NOTHING
    if any(_holds(pod, meta.name) for pod in view.list(Pod, meta.namespace)):
        return NOTHING
    return Plan((Update(without_finalizer(claim, claims.PROTECTION)),))


def _holds(pod: Pod, claim_name: str) -> bool:
    """Return whether the pod uses the claim; one that is on no node, or has finished, uses nothing."""
    return bool(pod.spec.node_name) and not pod.has_finished and uses_claim(pod, claim_name)


def _busy(volume: PersistentVolume, now: datetime) -> Plan:
    """Plan the end of a hold that was not renewed: whoever moves or restores the volume renews it again and again."""
    until = _until(volume)
    if now < until:
        return Plan(wake_at=until)
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key != BUSY}
    return Plan((Update(with_metadata(volume, annotations=annotations)),))


def _until(volume: PersistentVolume) -> datetime:
    """Return the time in the annotation; one that cannot be read has passed."""
    text = volume.metadata.annotations[BUSY].partition(" ")[0]
    try:
        return datetime.fromisoformat(text).astimezone(UTC)
    except (ValueError, OverflowError):
        return datetime.min.replace(tzinfo=UTC)


def _volume(view: View, volume: PersistentVolume, now: datetime) -> Plan:
    reference = volume.spec.claim_ref
    claim = view.get(PersistentVolumeClaim, reference.namespace or "", reference.name or "") if reference else None
    if reference is not None and reference.uid and (claim is None or claim.metadata.uid != reference.uid):
        return _released(view, volume, now)
    has = claim is not None and reference is not None and bool(reference.uid)
    if volume.metadata.deletion_timestamp is not None:
        return NOTHING if has else _going(view, volume)
    return _phase(volume, "Bound" if has else "Available", now)


def _released(view: View, volume: PersistentVolume, now: datetime) -> Plan:
    if volume.metadata.deletion_timestamp is not None:
        return _going(view, volume)
    if volume.spec.persistent_volume_reclaim_policy != "Delete":
        return _phase(volume, "Released", now)
    if not storage.is_ours(volume):
        if storage.PROVISIONED_BY in volume.metadata.annotations:  # its provisioner deletes it when it sees this phase
            return _phase(volume, "Released", now)
        reason = "nobody here can delete it: remove the data and the volume by hand, or set the policy to Retain"
        plan = _phase(volume, "Failed", now, reason)
        notes = (PlannedEvent(volume, "Warning", "VolumeFailedDelete", reason),) if plan.writes else ()
        return msgspec.structs.replace(plan, events=notes)
    return Plan((Remove(volume),))


def _going(view: View, volume: PersistentVolume) -> Plan:
    """Plan the end of a volume that no claim has any more.

    Its folder goes first, unless it is to be kept or its node no longer exists.
    """
    freed = without_finalizer(volume, storage.PROTECTION)
    notes: tuple[PlannedEvent, ...] = ()
    if NODE_FINALIZER in volume.metadata.finalizers:
        if volume.spec.persistent_volume_reclaim_policy == "Retain":
            freed = without_finalizer(freed, NODE_FINALIZER)
        elif node_holding(volume, view.list(Node)) is None:
            freed = without_finalizer(freed, NODE_FINALIZER)
            message = f"node {storage.node_of(volume)} is no longer in the cluster; its folder was not removed"
            notes = (PlannedEvent(volume, "Warning", "VolumeFailedDelete", message),)
    return Plan((Update(freed),), notes) if freed != volume else NOTHING


def _phase(volume: PersistentVolume, phase: str, now: datetime, message: str | None = None) -> Plan:
    if volume.status.phase == phase:
        return NOTHING
    status = PersistentVolumeStatus(phase=phase, message=message, last_phase_transition_time=to_seconds(now))
    return Plan((UpdateStatus(msgspec.structs.replace(volume, status=status)),))
