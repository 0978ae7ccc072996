"""Validate a node's reports about its pods, volumes and events, and turn them into writes. Pure.

A node may only report on pods that are bound to it. Pods are matched by UID, so a report about a pod that was replaced
under the same name is rejected; a mirror pod is matched by its static pod's uid. A late report cannot change a
final phase. Rejections are returned rather than raised, so one bad report does not block the rest of the batch.

A node removes a volume's directory when the volume is deleted and unclaimed, or has moved to another node. Apart from
those, it only sees the volumes that its pods use or that it has a copy of, and it may only report on its own
directories.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.events import EventSubject
from orchestr8.api.machinery import deletion, quantity
from orchestr8.api.machinery.deletion import is_finished
from orchestr8.api.meta import DeleteOptions, with_metadata, without_finalizer
from orchestr8.api.pods.mirror_pods import mirrored_uid
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.status import EVICTED_BY_NODE, NODE_CONDITIONS, PodStatus
from orchestr8.api.storage import growth, replication
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import CURRENT_LAYOUT, OUTDATED_LAYOUT
from orchestr8.api.storage.volume import DIRECTORY_CREATED, NODE_FINALIZER, PersistentVolume
from orchestr8.api.well_known import SPARE_DISK
from orchestr8.errors import Conflict, Forbidden, Invalid, NotFound, Orchestr8Error
from orchestr8.master.state.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.volume_rules.layout_reports import with_layout_report
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.rpc.methods.nodes import PodIdentity, PodReport, RejectedReport, VolumeDirectoryReport
from orchestr8.store.command import Delete, Key
from orchestr8.store.view import View


class StatusStep(TransactionStep, frozen=True):
    """Step that writes ``status`` to ``pod``."""

    pod: Key
    status: PodStatus


def pod_status_step(view: View, node: str, report: PodReport) -> StatusStep | RejectedReport | None:
    """Return the write for one report, a rejection, or None if nothing changed."""
    key = Key("Pod", report.namespace, report.name)
    try:
        pod = _own_pod(view, node, key, report.uid)
        status = _decode_status(report.status)
        if pod.has_finished and status.phase != pod.status.phase:
            raise Conflict(f"pod {key.namespace}/{key.name} is already {pod.status.phase}, which is final")
        if report.deleted and pod.metadata.deletion_timestamp is None:  # a backup was restored in the meantime
            raise Conflict(f"pod {key.namespace}/{key.name} is no longer being deleted and will be restarted")
    except Orchestr8Error as error:
        return RejectedReport(report.uid, error.code, error.message)
    new = msgspec.structs.replace(pod, status=merge_pod_status(pod.status, status))
    if new.status == pod.status:
        return None
    return StatusStep((unchanged(pod),), (put(new),), key, new.status)


def finished_pod_step(
    view: View, node: str, report: PodIdentity, now: dt.datetime
) -> TransactionStep | RejectedReport | None:
    """Return the step that removes a terminating pod, a rejection, or None if the pod is already removed."""
    key = Key("Pod", report.namespace, report.name)
    try:
        pod = _own_pod(view, node, key, report.uid)
        if pod.metadata.deletion_timestamp is None:
            raise Conflict(f"pod {key.namespace}/{key.name} is not being deleted: it should be running")
    except NotFound:
        return None
    except Orchestr8Error as error:
        return RejectedReport(report.uid, error.code, error.message)
    outcome = deletion.delete(pod, DeleteOptions(grace_period_seconds=0), now)
    # its containers have stopped, but finalizers block the deletion
    if isinstance(outcome, deletion.MarkedForDeletion):
        return TransactionStep((unchanged(pod),), (put(outcome.obj),)) if outcome.obj != pod else None
    return TransactionStep((unchanged(pod),), (Delete(key),))


def _own_pod(view: View, node: str, key: Key, uid: str) -> Pod:
    pod = view.get(Pod, key.namespace, key.name)
    if pod is None or uid != (mirrored_uid(pod) or pod.metadata.uid):
        raise NotFound(f"pod {key.namespace}/{key.name} with uid {uid} no longer exists")
    if pod.spec.node_name != node:
        raise Forbidden(f"pod {key.namespace}/{key.name} is not bound to node {node}")
    return pod


def _decode_status(data: bytes) -> PodStatus:
    try:
        return msgspec.json.decode(data, type=PodStatus)
    except (msgspec.MsgspecError, RecursionError, ValueError) as error:
        raise Invalid(f"status is not a valid PodStatus: {error}") from error


def merge_pod_status(old: PodStatus, new: PodStatus) -> PodStatus:
    """Return the node's status, plus the conditions and fields that others own and any omitted immutable fields.

    The node's copy of those may be stale, so it can neither change them nor bring back one that was removed.
    """
    conditions = {each.type: each for each in old.conditions if each.type not in NODE_CONDITIONS}
    for each in new.conditions:
        known = conditions.get(each.type)
        if each.type in NODE_CONDITIONS or (each.type == "PodScheduled" and known is None):
            conditions[each.type] = each
        elif (each.type, each.reason) == ("DisruptionTarget", EVICTED_BY_NODE):
            conditions[each.type] = known if known is not None and known.status == "True" else each
    return msgspec.structs.replace(
        new,
        # In a stable order, so that a repeated report changes nothing.
        conditions=tuple(sorted(conditions.values(), key=lambda each: each.type in NODE_CONDITIONS)),
        qos_class=new.qos_class or old.qos_class,
        nominated_node_name=old.nominated_node_name,
        resource_claim_statuses=old.resource_claim_statuses,
        extended_resource_claim_status=old.extended_resource_claim_status,
        node_allocatable_resource_claim_statuses=old.node_allocatable_resource_claim_statuses,
        volume_health=old.volume_health,
    )


def check_event_subject(view: View, node: str, regarding: EventSubject) -> bool:
    """Return whether an event's object still exists. Raises Forbidden if it does not belong to the node."""
    if regarding.kind == "Node" and regarding.name == node:
        return view.get(Node, "", node) is not None
    if regarding.kind == "PersistentVolume":
        volume = view.get(PersistentVolume, "", regarding.name)
        if volume is None or volume.metadata.uid != regarding.uid:
            return False
        return _is_on_node(view, volume, node) or must_remove_directory(view, volume, node)
    if regarding.kind != "Pod":
        raise Forbidden(f"node {node} may only report events about itself and its pods, not about {regarding.kind}")
    pod = view.get(Pod, regarding.namespace, regarding.name)
    if pod is None or regarding.uid != (mirrored_uid(pod) or pod.metadata.uid):
        return False
    if pod.spec.node_name != node:
        raise Forbidden(f"pod {regarding.namespace}/{regarding.name} is not bound to node {node}")
    return True


def must_remove_directory(view: View, volume: PersistentVolume, node: str) -> bool:
    return node in storage.stale_nodes(volume) or _must_delete_data(view, volume, node)


def volume_report_step(view: View, node: str, report: VolumeDirectoryReport) -> TransactionStep | None:
    """Return the write for one report, or None if the report is obsolete."""
    volume = view.get(PersistentVolume, "", report.name)
    if volume is None or volume.metadata.uid != report.uid:
        return None
    meta = volume.metadata
    if report.what == "left" and node in storage.stale_nodes(volume):
        changed = storage.with_stale_nodes(volume, storage.stale_nodes(volume) - {node})
    elif report.what == "removed" and _must_delete_data(view, volume, node):
        changed = without_finalizer(volume, NODE_FINALIZER)
    elif report.what == "made" and DIRECTORY_CREATED not in meta.annotations and _is_on_node(view, volume, node):
        changed = with_metadata(volume, annotations={**meta.annotations, DIRECTORY_CREATED: "yes"})
    elif report.what in (OUTDATED_LAYOUT, CURRENT_LAYOUT):
        changed = with_layout_report(view, volume, node, is_outdated=report.what == OUTDATED_LAYOUT)
        if changed == volume:
            return None
    else:
        return None
    write = Delete(key_of(volume)) if is_finished(changed) else put(changed)
    return TransactionStep((unchanged(volume),), (write,))


def copy_report_step(view: View, node: str, params: replication.CopyReportParams) -> TransactionStep | None:
    """Return the write for a node's report on its copy of a replicated volume, or None if the report is obsolete.

    The volume's own node may also report a copy that the masters have no record of, so that they can recover it.
    """
    volume = view.get(PersistentVolume, "", params.name)
    if volume is None or volume.metadata.uid != params.uid:
        return None
    record, report = replication.read_replication(volume), params.report
    if record is None:
        is_relevant = report.recorded is not None and node in report.recorded.nodes and _is_on_node(view, volume, node)
    else:
        is_relevant = node in record.nodes
    changed = replication.with_reports(volume, {**replication.read_reports(volume), node: report})
    return TransactionStep((unchanged(volume),), (put(changed),)) if is_relevant and changed != volume else None


def spare_disk_step(view: View, name: str, spare_bytes: int | None) -> TransactionStep | None:
    """Return the write for a node's spare disk space, or None if it is unchanged."""
    node = view.get(Node, "", name)
    if node is None or spare_bytes is None or growth.spare_disk_bytes(node) == spare_bytes:
        return None
    annotations = {**node.metadata.annotations, SPARE_DISK: quantity.format_bytes(spare_bytes)}
    return TransactionStep((unchanged(node),), (put(with_metadata(node, annotations=annotations)),))


def space_request_step(view: View, node: str, report: growth.VolumeSpaceReport) -> TransactionStep | None:
    """Return the write for a node's request on behalf of its own volume, or None if the request is obsolete."""
    volume = view.get(PersistentVolume, "", report.name)
    if volume is None or volume.metadata.uid != report.uid or not _is_on_node(view, volume, node):
        return None
    changed = growth.with_request(volume, report.request)
    return TransactionStep((unchanged(volume),), (put(changed),)) if changed != volume else None


def _must_delete_data(view: View, volume: PersistentVolume, node: str) -> bool:
    """Return whether the node must delete the volume's data.

    It must if the volume is being deleted, only the node's finalizer remains, and the reclaim policy is not Retain.
    """
    meta = volume.metadata
    if meta.deletion_timestamp is None or not storage.is_locally_provisioned(volume):
        return False
    if meta.finalizers != (NODE_FINALIZER,) or volume.spec.persistent_volume_reclaim_policy == "Retain":
        return False
    return _is_on_node(view, volume, node)


def _is_on_node(view: View, volume: PersistentVolume, node: str) -> bool:
    holding_node = view.get(Node, "", node)
    return holding_node is not None and node_holding(volume, (holding_node,)) is not None
