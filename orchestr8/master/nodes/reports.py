"""Check what a node reports about its pods, volumes and events, and turn it into writes. Pure.

A node may report only on pods that are bound to it, by uid: a report about a pod that was replaced under the same name
is about something that is gone. A finished pod never runs again, so a late report cannot bring it back. A refusal is an
answer, not an error: one bad report does not hold up the rest of the batch. A mirror pod goes by its static pod's uid.

A node removes a volume's folder when the volume is deleted and no claim has it, or when the volume was moved to another
node. It hears of no other volume that its pods do not use, and reports only on folders of its own.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

import msgspec

from orchestr8 import limits
from orchestr8.api import deletion
from orchestr8.api.cluster.node import Node
from orchestr8.api.deletion import is_finished
from orchestr8.api.meta import DeleteOptions, with_metadata, without_finalizer
from orchestr8.api.mirror_pods import mirrored_uid
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.status import PodStatus
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.volume import LEFT_ON, MADE, NODE_FINALIZER, PersistentVolume
from orchestr8.errors import Conflict, Forbidden, Invalid, NotFound, Orchestr8Error
from orchestr8.master.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.events import EventReport, EventSubject
from orchestr8.master.volume_matching import node_holding
from orchestr8.store.command import Delete, Key
from orchestr8.store.view import View

# A pod's conditions that its node decides. All others are other writers', and what the node repeats of them may be old.
_NODES_CONDITIONS = (
    "PodReadyToStartContainers",
    "Initialized",
    "ContainersReady",
    "Ready",
    "PodResizePending",
    "PodResizeInProgress",
)
_EVENTS_PER_CALL = 200


class PodReport(msgspec.Struct, frozen=True):
    """Reports the status of one pod.

    ``status``: JSON of PodStatus. ``deleted``: the pod has ended because it was deleted.
    """

    namespace: str
    name: str
    uid: str
    status: bytes
    deleted: bool = False


class FinishedPod(msgspec.Struct, frozen=True):
    """Reports that every container of this deleted pod is gone."""

    namespace: str
    name: str
    uid: str


class StatusParams(msgspec.Struct, frozen=True):
    """Holds the params of ``node.status``. ``node_status``: JSON of NodeStatus."""

    node_status: bytes | None = None
    pods: Annotated[tuple[PodReport, ...], msgspec.Meta(max_length=limits.STATUS_BATCH_PODS)] = ()
    finished: Annotated[tuple[FinishedPod, ...], msgspec.Meta(max_length=limits.STATUS_BATCH_PODS)] = ()


class RefusedReport(msgspec.Struct, frozen=True):
    """Says why one report was refused.

    ``code``: of errors.py. On NotFound and Conflict the node forgets the report; anything else is a mistake in it.
    """

    uid: str
    code: str
    message: str


class StatusStep(TransactionStep, frozen=True):
    """Writes ``status`` to ``pod``."""

    pod: Key
    status: PodStatus


def pod_status_step(view: View, node: str, report: PodReport) -> StatusStep | RefusedReport | None:
    """Return the write for one report, its refusal, or None when it says nothing new."""
    key = Key("Pod", report.namespace, report.name)
    try:
        pod = _own_pod(view, node, key, report.uid)
        status = _decoded(report.status)
        if pod.has_finished and not status.has_finished:
            raise Conflict(f"pod {key.namespace}/{key.name} is {pod.status.phase} and stays so")
        if report.deleted and pod.metadata.deletion_timestamp is None:  # a backup was restored meanwhile
            raise Conflict(f"pod {key.namespace}/{key.name} is not being deleted any more: it starts again")
    except Orchestr8Error as error:
        return RefusedReport(report.uid, error.code, error.message)
    new = msgspec.structs.replace(pod, status=_merged(pod.status, status))
    if new.status == pod.status:
        return None
    return StatusStep((unchanged(pod),), (put(new),), key, new.status)


def finished_pod_step(
    view: View, node: str, report: FinishedPod, now: dt.datetime
) -> TransactionStep | RefusedReport | None:
    """Return the step that removes a pod that was being deleted, a refusal, or None when it is gone already."""
    key = Key("Pod", report.namespace, report.name)
    try:
        pod = _own_pod(view, node, key, report.uid)
        if pod.metadata.deletion_timestamp is None:
            raise Conflict(f"pod {key.namespace}/{key.name} is not being deleted: it should run")
    except NotFound:
        return None
    except Orchestr8Error as error:
        return RefusedReport(report.uid, error.code, error.message)
    outcome = deletion.delete(pod, DeleteOptions(grace_period_seconds=0), now)
    if isinstance(outcome, deletion.MarkedForDeletion):  # finalizers hold the object; nothing of it runs any more
        return TransactionStep((unchanged(pod),), (put(outcome.obj),)) if outcome.obj != pod else None
    return TransactionStep((unchanged(pod),), (Delete(key),))


def _own_pod(view: View, node: str, key: Key, uid: str) -> Pod:
    pod = view.get(Pod, key.namespace, key.name)
    if pod is None or uid != (mirrored_uid(pod) or pod.metadata.uid):
        raise NotFound(f"pod {key.namespace}/{key.name} with uid {uid} is gone")
    if pod.spec.node_name != node:
        raise Forbidden(f"pod {key.namespace}/{key.name} is not bound to node {node}")
    return pod


def _decoded(data: bytes) -> PodStatus:
    try:
        return msgspec.json.decode(data, type=PodStatus)
    except (msgspec.MsgspecError, RecursionError, ValueError) as error:
        raise Invalid(f"status is no PodStatus: {error}") from error


def _merged(old: PodStatus, new: PodStatus) -> PodStatus:
    """Return the node's status with the conditions and claims that others own, and with what the node leaves out
    because it never changes."""
    others_conditions = {c.type: c for c in old.conditions if c.type not in _NODES_CONDITIONS}
    # A pod that was made with its node was never scheduled; one that its node evicts says so itself.
    node_conditions = {"PodScheduled", "DisruptionTarget", *_NODES_CONDITIONS} - others_conditions.keys()
    conditions = (*others_conditions.values(), *(c for c in new.conditions if c.type in node_conditions))
    return msgspec.structs.replace(
        new,
        conditions=conditions,
        qos_class=new.qos_class or old.qos_class,
        resource_claim_statuses=old.resource_claim_statuses,
    )


class EventsParams(msgspec.Struct, frozen=True):
    """Holds the params of ``node.events``."""

    events: Annotated[tuple[EventReport, ...], msgspec.Meta(max_length=_EVENTS_PER_CALL)] = ()


def check_own(view: View, node: str, regarding: EventSubject) -> bool:
    """Return whether the object of an event still exists. Raises Forbidden when it is not the node's own."""
    if regarding.kind == "Node" and regarding.name == node:
        return view.get(Node, "", node) is not None
    if regarding.kind == "PersistentVolume":  # a folder that the node cannot remove
        volume = view.get(PersistentVolume, "", regarding.name)
        return volume is not None and volume.metadata.uid == regarding.uid and must_remove_folder(view, volume, node)
    if regarding.kind != "Pod":
        raise Forbidden(f"node {node} may only report events about itself and its pods, not about {regarding.kind}")
    pod = view.get(Pod, regarding.namespace, regarding.name)
    if pod is None or regarding.uid != (mirrored_uid(pod) or pod.metadata.uid):
        return False
    if pod.spec.node_name != node:
        raise Forbidden(f"pod {regarding.namespace}/{regarding.name} is not bound to node {node}")
    return True


class VolumeFolderReport(msgspec.Struct, frozen=True):
    """Reports on one folder.

    ``what``: made (the folder exists), removed (it is gone), left (what a move left behind is gone).
    """

    name: str
    uid: str
    what: str


class VolumeFolderReportsParams(msgspec.Struct, frozen=True):
    """Holds the params of ``node.volumes``."""

    words: list[VolumeFolderReport]


def must_remove_folder(view: View, volume: PersistentVolume, node: str) -> bool:
    return volume.metadata.annotations.get(LEFT_ON) == node or _is_doomed(view, volume, node)


def volume_report_step(view: View, node: str, report: VolumeFolderReport) -> TransactionStep | None:
    """Return the write for one report, or None when nothing waits for it any more."""
    volume = view.get(PersistentVolume, "", report.name)
    if volume is None or volume.metadata.uid != report.uid:
        return None
    meta = volume.metadata
    if report.what == "left" and meta.annotations.get(LEFT_ON) == node:
        annotations = {key: value for key, value in meta.annotations.items() if key != LEFT_ON}
        changed = with_metadata(volume, annotations=annotations)
    elif report.what == "removed" and _is_doomed(view, volume, node):
        changed = without_finalizer(volume, NODE_FINALIZER)
    elif report.what == "made" and MADE not in meta.annotations and _holds(view, volume, node):
        changed = with_metadata(volume, annotations={**meta.annotations, MADE: "yes"})
    else:
        return None
    write = Delete(key_of(volume)) if is_finished(changed) else put(changed)
    return TransactionStep((unchanged(volume),), (write,))


def _is_doomed(view: View, volume: PersistentVolume, node: str) -> bool:
    """Return whether the volume is deleted, released by everybody but the node, and to take its data along."""
    meta = volume.metadata
    if meta.deletion_timestamp is None or not storage.is_ours(volume):
        return False
    if meta.finalizers != (NODE_FINALIZER,) or volume.spec.persistent_volume_reclaim_policy == "Retain":
        return False
    return _holds(view, volume, node)


def _holds(view: View, volume: PersistentVolume, node: str) -> bool:
    holding_node = view.get(Node, "", node)
    return holding_node is not None and node_holding(volume, (holding_node,)) is not None
