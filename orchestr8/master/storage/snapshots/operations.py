"""Derive the requests that nodes must execute, and the writes that record their results, without I/O.

All pending work is visible in the objects, and every request may be repeated, so a new leader simply starts again.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import Any, Generic

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.custom.object import CustomObject, with_content
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata, without_finalizer
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.errors import NotFound
from orchestr8.master.state.batches import key_of
from orchestr8.master.storage.snapshots import binding, objects, relocation
from orchestr8.master.storage.snapshots.sources import CLONE_FROM, is_settled
from orchestr8.master.volume_rules import matching as rules
from orchestr8.rpc.methods import Params, RpcStream, expect
from orchestr8.rpc.methods import volumes as volume_rpc
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Update, UpdateStatus
from orchestr8.store.view import View

_SIZE_NOTE = "restoreSize"  # kept on the node, so that a retained snapshot still has a size when it is imported again


class NodeRequest(msgspec.Struct, Generic[Params], frozen=True):
    """A request to a node on behalf of a PersistentVolume or a VolumeSnapshotContent."""

    subject: Key
    node: str
    method: RpcStream[Params, None, Any]
    request: Params


def pending_operations(view: View) -> Iterator[NodeRequest[Any]]:
    for kind in ("PersistentVolume", objects.CONTENT_KIND):
        for stored in view.stored_list(kind):
            if (operation := operation_for(view, stored.key)) is not None:
                yield operation


def operation_for(view: View, subject: Key) -> NodeRequest[Any] | None:
    stored = view.stored(*subject)
    match stored.obj if stored is not None else None:
        case PersistentVolume() as volume:
            return _volume_operation(view, volume)
        case CustomObject() as content if objects.is_ours(content):
            return _content_operation(view, content)
    return None


def _volume_operation(view: View, volume: PersistentVolume) -> NodeRequest[Any] | None:
    meta = volume.metadata
    if meta.deletion_timestamp is not None or not meta.annotations.keys() & {CLONE_FROM, rules.GROW_TO}:
        return None
    node = rules.node_holding(volume, view.list(Node))
    node_name = node.metadata.name if node is not None else storage.node_of(volume)
    if CLONE_FROM in meta.annotations:
        source, _, snapshot = meta.annotations[CLONE_FROM].partition("/")
        clone = volume_rpc.CloneRequest(name=meta.name, layout=layout_of(volume), source=source, snapshot=snapshot)
        return NodeRequest(key_of(volume), node_name, volume_rpc.VOLUME_CLONE, clone)
    if not is_settled(volume) or not layout_of(volume).fs_type:
        return None
    growth = volume_rpc.GrowRequest(name=meta.name, layout=rules.target_layout(volume))
    return NodeRequest(key_of(volume), node_name, volume_rpc.VOLUME_GROW, growth)


def _content_operation(view: View, content: CustomObject) -> NodeRequest[Any] | None:
    handle, subject = objects.handle_of(content), key_of(content)
    if handle is None:
        return None
    if (copy := relocation.copy_to_search(view, content)) is not None:
        return NodeRequest(subject, copy.node, volume_rpc.SNAPSHOT_LIST, volume_rpc.SnapshotQuery(volume=handle.volume))
    if content.metadata.deletion_timestamp is not None and binding.is_due_for_deletion(view, content):
        reference = volume_rpc.SnapshotReference(volume=handle.volume, id=handle.id)
        return NodeRequest(subject, handle.node, volume_rpc.SNAPSHOT_DELETE, reference)
    if objects.is_ready(content):
        return None
    if objects.text(content, "spec.source.snapshotHandle"):
        return NodeRequest(subject, handle.node, volume_rpc.SNAPSHOT_LIST, volume_rpc.SnapshotQuery())
    volume = view.get(PersistentVolume, "", handle.volume)
    if volume is None or not is_settled(volume) or not binding.is_on_node(view, volume, handle.node):
        return None
    note = {_SIZE_NOTE: str(rules.capacity_bytes(volume))}
    request = volume_rpc.SnapshotRequest(volume=handle.volume, id=handle.id, note=note)
    return NodeRequest(subject, handle.node, volume_rpc.SNAPSHOT_CREATE, request)


def plan_success(view: View, operation: NodeRequest[Any], response: object) -> Plan:
    """Record the result of an operation that is still pending in ``view``. Raises NotFound for an unknown snapshot."""
    if (volume := _volume_of(view, operation)) is not None:
        annotations = dict(volume.metadata.annotations)
        if operation.method is volume_rpc.VOLUME_CLONE:
            del annotations[CLONE_FROM]
            message = f"Successfully provisioned volume {volume.metadata.name}"
            if left_out := expect(response, FileNotes):
                message += f", but left out {left_out.describe()}"
            event = ("Warning" if left_out else "Normal", "ProvisioningSucceeded", message)
        else:
            size = annotations.pop(rules.GROW_TO)
            volume = change(volume, spec=change(volume.spec, capacity={**volume.spec.capacity, "storage": size}))
            event = ("Normal", "FileSystemResizeSuccessful", f"the volume was resized to {size}")
        return Plan((Update(with_metadata(volume, annotations=annotations)),), _claim_events(view, volume, *event))
    content = objects.get(view, *operation.subject)
    handle = objects.handle_of(content) if content is not None else None
    if content is None or handle is None:
        return NOTHING
    if operation.method is volume_rpc.SNAPSHOT_DELETE:
        return Plan((Update(without_finalizer(content, objects.FINALIZER)),))
    if isinstance(response, volume_rpc.SnapshotInfo):
        response = volume_rpc.SnapshotListing([response])
    found = expect(response, volume_rpc.SnapshotListing).snapshots
    info = next((each for each in found if (each.volume, each.id) == (handle.volume, handle.id)), None)
    if (copy := relocation.copy_to_search(view, content)) is not None:
        return Plan((Update(relocation.after_search(content, handle, copy, is_found=info is not None)),))
    if info is None or info.automatic:  # the node deletes automatic snapshots whenever it needs room
        raise NotFound(f"node {handle.node} has no such snapshot: check spec.source.snapshotHandle")
    status = {
        "creationTime": int(info.created_at.timestamp()) * 10**9,
        "readyToUse": True,
        "snapshotHandle": str(handle),
    }
    if info.note.get(_SIZE_NOTE, "").isdecimal():
        status["restoreSize"] = int(info.note[_SIZE_NOTE])
    return Plan((UpdateStatus(with_content(content, status=status)),))


def plan_failure(view: View, operation: NodeRequest[Any], reason: str, now: datetime) -> Plan:
    """Report a failed attempt. The operation stays pending."""
    if (volume := _volume_of(view, operation)) is not None:
        is_clone = operation.method is volume_rpc.VOLUME_CLONE
        event, action = ("ProvisioningFailed", "copy the data source") if is_clone else ("VolumeResizeFailed", "resize")
        return Plan(events=_claim_events(view, volume, "Warning", event, f"failed to {action}; will retry: {reason}"))
    content = objects.get(view, *operation.subject)
    if content is None or relocation.copy_to_search(view, content) is not None:  # the primary may not have mounted yet
        return NOTHING
    message = f"failed to {operation.method.name.partition('.')[2]} the snapshot; will retry: {reason}"
    error = binding.error_status(objects.field(content, "status.error"), message, now)
    status = {"readyToUse": False, **(content.status or {}), "error": error}
    snapshot = objects.snapshot_of(view, content) if operation.method is volume_rpc.SNAPSHOT_DELETE else None
    events = (PlannedEvent(snapshot, "Warning", "SnapshotDeleteError", message),) if snapshot is not None else ()
    return Plan((UpdateStatus(with_content(content, status=status)),), events)


def _volume_of(view: View, operation: NodeRequest[Any]) -> PersistentVolume | None:
    subject = operation.subject
    return view.get(PersistentVolume, "", subject.name) if subject.kind == "PersistentVolume" else None


def _claim_events(
    view: View, volume: PersistentVolume, type_: str, reason: str, message: str
) -> tuple[PlannedEvent, ...]:
    reference = volume.spec.claim_ref
    claim = view.get(PersistentVolumeClaim, reference.namespace or "", reference.name or "") if reference else None
    return (PlannedEvent(claim, type_, reason, message),) if claim is not None else ()
