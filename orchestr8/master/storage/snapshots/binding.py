"""Bind VolumeSnapshots to contents, report their status and apply their deletion policy. Pure.

This controller writes a snapshot's status. A content's status is written by master/storage/snapshots/, which talks to
the nodes. Objects of other drivers are left unchanged. Source: Kubernetes, "Volume Snapshots".
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from shlex import quote
from typing import Any

from orchestr8.api.cluster.node import Node
from orchestr8.api.custom.object import CustomObject, with_content
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import ObjectMeta, with_metadata, without_finalizer
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import BTRFS, layout_of
from orchestr8.api.storage.volume import DISK_PROVISIONER, PersistentVolume
from orchestr8.master.controllers import Moment
from orchestr8.master.state.batches import key_of
from orchestr8.master.storage.snapshots import objects, sources
from orchestr8.master.storage.snapshots.objects import (
    CLASS_KIND,
    CONTENT_KIND,
    FINALIZER,
    SNAPSHOT_KIND,
    Handle,
    field,
    text,
)
from orchestr8.master.storage.snapshots.relocation import copy_to_search
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, Update, UpdateStatus
from orchestr8.store.view import Change, View

NAME = "snapshot-controller"
WATCHED_KINDS = (SNAPSHOT_KIND, CONTENT_KIND, CLASS_KIND, "PersistentVolumeClaim", "PersistentVolume", "Node")


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one snapshot or one content."""
    obj = objects.get(view, *key)
    if obj is None:
        return NOTHING
    if key.kind == CONTENT_KIND:
        return _reconcile_content(view, obj) if objects.is_ours(obj) else NOTHING
    if obj.metadata.deletion_timestamp is not None:
        return _finalize_snapshot(view, obj)
    if (content := objects.content_of(view, obj)) is not None:
        return _bind(view, obj, content, now.wall)
    if text(obj, "spec.source.volumeSnapshotContentName") or text(obj, "status.boundVolumeSnapshotContentName"):
        return _report_missing_content(view, obj, now.wall)
    return _create_content(view, obj, now.wall)


def affected(change: Change, view: View) -> Iterator[Key]:
    sides = [side.obj for side in (change.before, change.after) if side is not None]
    if change.key.kind == CLASS_KIND or (change.key.kind == "Node" and len(sides) == 1):
        yield from all_keys(view)
        return
    for side in sides:
        if isinstance(side, CustomObject) and change.key.kind == SNAPSHOT_KIND:
            yield from (change.key, Key(CONTENT_KIND, "", objects.content_name(side)))
        elif isinstance(side, CustomObject):
            namespace, name = (text(side, f"spec.volumeSnapshotRef.{each}") for each in ("namespace", "name"))
            yield from (change.key, Key(SNAPSHOT_KIND, namespace, name))
        elif isinstance(side, PersistentVolume) and side.spec.claim_ref is not None:
            yield from _unsettled_snapshots(view, side.spec.claim_ref.namespace or "")
        elif change.key.kind == "PersistentVolumeClaim":
            yield from _unsettled_snapshots(view, change.key.namespace)


def all_keys(view: View) -> Iterator[Key]:
    return (stored.key for kind in (SNAPSHOT_KIND, CONTENT_KIND) for stored in view.stored_list(kind))


def error_status(previous: Any, message: str, now: datetime) -> dict[str, Any]:
    """Return the value for ``status.error``. An unchanged error keeps its time, so that it causes no write."""
    if isinstance(previous, dict) and previous.get("message") == message:
        return previous
    return {"message": message, "time": _timestamp(now)}


def _unsettled_snapshots(view: View, namespace: str) -> Iterator[Key]:
    for each in objects.list_all(view, SNAPSHOT_KIND, namespace):
        if not objects.is_ready(each) or each.metadata.deletion_timestamp is not None:
            yield key_of(each)


# -- Creation --


def _create_content(view: View, snapshot: CustomObject, now: datetime) -> Plan:
    meta = snapshot.metadata
    claim_name = text(snapshot, "spec.source.persistentVolumeClaimName")
    volume = sources.volume_of_claim(view, meta.namespace, claim_name)
    if not _is_for_our_driver(view, snapshot, volume):
        return NOTHING
    if isinstance(volume, str):
        return _fail(snapshot, volume, now)
    if layout_of(volume).fs_type != BTRFS:
        message = (
            f'persistentvolumeclaim "{claim_name}" does not support snapshots, because it is not a btrfs volume of the '
            f"class disk: run `orchestr8 volume move {quote(claim_name)} --class disk -n {meta.namespace} --stop-pods`"
        )
        return _fail(snapshot, message, now)
    snapshot_class = _find_class(view, snapshot)
    if isinstance(snapshot_class, str):
        return _fail(snapshot, snapshot_class, now)
    node = node_holding(volume, view.list(Node))
    if node is None:
        return _fail(snapshot, f"node {storage.node_of(volume)}, which holds the volume, is not in the cluster", now)
    if not sources.is_settled(volume):
        return _fail(snapshot, f'the data of persistentvolumeclaim "{claim_name}" is being moved or restored', now)
    handle = Handle(node.metadata.name, volume.metadata.name, f"snapshot-{meta.uid}")
    reference = {"apiVersion": snapshot.api_version, "kind": snapshot.kind}
    spec = {
        "deletionPolicy": text(snapshot_class, "deletionPolicy"),
        "driver": DISK_PROVISIONER,
        "source": {"volumeHandle": volume.metadata.name},
        "sourceVolumeMode": "Filesystem",
        "volumeSnapshotClassName": snapshot_class.metadata.name,
        "volumeSnapshotRef": {**reference, "namespace": meta.namespace, "name": meta.name, "uid": meta.uid},
    }
    metadata = ObjectMeta(
        name=objects.content_name(snapshot), annotations={objects.HANDLE: str(handle)}, finalizers=(FINALIZER,)
    )
    content = CustomObject(
        api_version=snapshot.api_version, kind="VolumeSnapshotContent", metadata=metadata, content={"spec": spec}
    )
    classified = with_content(snapshot, spec={**snapshot.spec, "volumeSnapshotClassName": snapshot_class.metadata.name})
    return Plan((Update(_with_finalizer(classified)), Create(content)))


def _is_for_our_driver(view: View, snapshot: CustomObject, volume: PersistentVolume | str | None) -> bool:
    """Decide by the snapshot's class, else by its volume, else by whether any other driver is installed."""
    named = objects.get(view, CLASS_KIND, "", text(snapshot, "spec.volumeSnapshotClassName"))
    if named is not None:
        return text(named, "driver") == DISK_PROVISIONER
    if isinstance(volume, PersistentVolume):
        return volume.spec.csi is None
    return all(text(each, "driver") == DISK_PROVISIONER for each in objects.list_all(view, CLASS_KIND))


def _find_class(view: View, snapshot: CustomObject) -> CustomObject | str:
    """Return the class that the snapshot names, or else our newest default class, or why there is none."""
    if name := text(snapshot, "spec.volumeSnapshotClassName"):
        return objects.get(view, CLASS_KIND, "", name) or f'volumesnapshotclass "{name}" not found'
    defaults = [
        each
        for each in objects.list_all(view, CLASS_KIND)
        if text(each, "driver") == DISK_PROVISIONER and each.metadata.annotations.get(objects.DEFAULT_CLASS) == "true"
    ]
    if not defaults:
        return f"the driver {DISK_PROVISIONER} has no default VolumeSnapshotClass: set spec.volumeSnapshotClassName"
    return max(defaults, key=lambda each: (each.metadata.created_seconds, each.metadata.name))


# -- Binding and status --


def _bind(view: View, snapshot: CustomObject, content: CustomObject, now: datetime) -> Plan:
    if not text(content, "spec.volumeSnapshotRef.uid") or FINALIZER not in snapshot.metadata.finalizers:
        reference = {**content.spec["volumeSnapshotRef"], "uid": snapshot.metadata.uid}
        bound = with_content(content, spec={**content.spec, "volumeSnapshotRef": reference})
        return Plan((Update(_with_finalizer(snapshot)), Update(bound)))
    problem = _content_problem(view, content)
    status: dict[str, Any] = {
        "boundVolumeSnapshotContentName": content.metadata.name,
        "readyToUse": objects.is_ready(content) and not problem,
    }
    if isinstance(nanoseconds := field(content, "status.creationTime"), int):
        status["creationTime"] = _timestamp(datetime.fromtimestamp(nanoseconds // 10**9, UTC))
    if isinstance(size_bytes := field(content, "status.restoreSize"), int):
        status["restoreSize"] = _exact_quantity(size_bytes)
    if problem:
        status["error"] = error_status(field(snapshot, "status.error"), problem, now)
    return _write_status(snapshot, status)


def _content_problem(view: View, content: CustomObject) -> str:
    handle = objects.handle_of(content)
    if handle is None:
        return f'the snapshotHandle of volumesnapshotcontent "{content.metadata.name}" is not NODE/VOLUME/ID'
    if copy_to_search(view, content) is not None:
        return ""
    if view.get(Node, "", handle.node) is None:
        return f"node {handle.node}, which holds the snapshot, is not in the cluster"
    if not objects.is_ready(content) and text(content, "spec.source.volumeHandle"):
        volume = view.get(PersistentVolume, "", handle.volume)
        if volume is None or not is_on_node(view, volume, handle.node):
            return "the volume was deleted or moved before the snapshot was taken: delete this snapshot"
    return text(content, "status.error.message")


def is_on_node(view: View, volume: PersistentVolume, name: str) -> bool:
    node = view.get(Node, "", name)
    return node is not None and node_holding(volume, (node,)) is not None


def _report_missing_content(view: View, snapshot: CustomObject, now: datetime) -> Plan:
    name = objects.content_name(snapshot)
    content = objects.get(view, CONTENT_KIND, "", name)
    if content is not None:
        message = f'volumesnapshotcontent "{name}" is reserved for another snapshot'
        return _fail(snapshot, message, now) if objects.is_ours(content) else NOTHING
    if FINALIZER in snapshot.metadata.finalizers or _is_for_our_driver(view, snapshot, None):
        return _fail(snapshot, f'volumesnapshotcontent "{name}" not found', now)
    return NOTHING


def _fail(snapshot: CustomObject, message: str, now: datetime) -> Plan:
    error = error_status(field(snapshot, "status.error"), message, now)
    return _write_status(snapshot, {**(snapshot.status or {}), "readyToUse": False, "error": error})


def _write_status(snapshot: CustomObject, status: dict[str, Any]) -> Plan:
    if status == snapshot.status:
        return NOTHING
    events: tuple[PlannedEvent, ...] = ()
    if "error" in status:
        events = (PlannedEvent(snapshot, "Warning", "SnapshotFailed", status["error"]["message"]),)
    elif status["readyToUse"]:
        events = (PlannedEvent(snapshot, "Normal", "SnapshotReady", "the snapshot is ready to use"),)
    return Plan((UpdateStatus(with_content(snapshot, status=status)),), events)


# -- Deletion --


def _finalize_snapshot(view: View, snapshot: CustomObject) -> Plan:
    """Keep the snapshot while a volume is being filled from it, and until its content is deleted or retained."""
    if FINALIZER not in snapshot.metadata.finalizers:
        return NOTHING
    content = objects.content_of(view, snapshot)
    if content is not None and _is_being_cloned(view, content):
        return NOTHING
    if content is None or not _deletes_data(content):
        return Plan((Update(without_finalizer(snapshot, FINALIZER)),))
    return Plan((Remove(content),)) if content.metadata.deletion_timestamp is None else NOTHING


def _reconcile_content(view: View, content: CustomObject) -> Plan:
    meta = content.metadata
    is_used = objects.snapshot_of(view, content) is not None
    if meta.deletion_timestamp is None:
        if FINALIZER not in meta.finalizers:
            return Plan((Update(_with_finalizer(content)),))
        is_orphan = not is_used and objects.HANDLE in meta.annotations  # its snapshot's finalizer was removed by hand
        return Plan((Remove(content),)) if is_orphan and _deletes_data(content) else NOTHING
    if objects.DRIVER_FINALIZER in meta.finalizers:
        return Plan((Update(without_finalizer(content, objects.DRIVER_FINALIZER)),))
    if FINALIZER not in meta.finalizers or not _is_released(view, content):
        return NOTHING
    release = Update(without_finalizer(content, FINALIZER))
    handle = objects.handle_of(content)
    if handle is None or not _deletes_data(content):
        return Plan((release,))
    if view.get(Node, "", handle.node) is None and copy_to_search(view, content) is None:
        message = f"node {handle.node} is no longer in the cluster, so the snapshot's data was not deleted"
        return Plan((release,), (PlannedEvent(content, "Warning", "SnapshotDeleteError", message),))
    return NOTHING  # the finalizer is removed once the node has deleted the snapshot


def is_due_for_deletion(view: View, content: CustomObject) -> bool:
    """Return whether the node must now delete the data of a content that is being deleted."""
    return (
        FINALIZER in content.metadata.finalizers
        and _deletes_data(content)
        and _is_released(view, content)
        and not _is_being_cloned(view, content)
    )


def _is_released(view: View, content: CustomObject) -> bool:
    snapshot = objects.snapshot_of(view, content)
    return snapshot is None or snapshot.metadata.deletion_timestamp is not None


def _deletes_data(content: CustomObject) -> bool:
    return text(content, "spec.deletionPolicy") == "Delete"


def _is_being_cloned(view: View, content: CustomObject) -> bool:
    handle = objects.handle_of(content)
    return handle is not None and any(
        each.metadata.annotations.get(sources.CLONE_FROM) == f"{handle.volume}/{handle.id}"
        and each.metadata.deletion_timestamp is None
        for each in view.list(PersistentVolume)
    )


def _with_finalizer(obj: CustomObject) -> CustomObject:
    return with_metadata(obj, finalizers=tuple(dict.fromkeys((*obj.metadata.finalizers, FINALIZER))))


def _timestamp(moment: datetime) -> str:
    return moment.strftime("%Y-%m-%dT%H:%M:%SZ")


def _exact_quantity(size_bytes: int) -> str:
    """Return a size without rounding, because tools copy it into the request of a new claim."""
    short = quantity.format_bytes(size_bytes)
    return short if quantity.memory_bytes(short) == size_bytes else str(size_bytes)
