"""Derive timeline notes from writes: scheduling, readiness, exits, workload health, nodes and events. Pure.

A note depends only on the write, so every master derives the same note, even when it replays its log.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from orchestr8.api import kinds
from orchestr8.api.cluster.network_settings import HOST_FITS_PODS
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.events import Event
from orchestr8.api.custom.object import kind_name
from orchestr8.api.machinery.conditions import condition_status, find_condition
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.pods.pod import ContainerStateTerminated, ContainerStatus, Pod
from orchestr8.api.well_known import POD_TEMPLATE_HASH
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.sleep import ASLEEP, WAKING
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.master.history.entry import DELETED, HistoryEntry
from orchestr8.master.state.sleep import is_asleep, sleep_reason
from orchestr8.store.command import Key
from orchestr8.store.view import Change

Workload = Deployment | StatefulSet | DaemonSet
HEALTHY, PROGRESSING, DEGRADED = "Healthy", "Progressing", "Degraded"
_NOTED = frozenset({"DaemonSet", "Deployment", "Event", "Job", "Node", "Pod", "StatefulSet"})
_BUILT_IN_GROUPS = frozenset(kind.group for kind in kinds.SERVED)
# Events that every pod produces, or that duplicate a note.
_ROUTINE = frozenset(
    {
        *("Completed", "Created", "NodeNotReady", "NodeReady", "Pulled", "Pulling", "SawCompletedJob", "Scheduled"),
        *("Started", "SuccessfulCreate", "SuccessfulDelete"),
    }
)
_ROUTINE_STOP = "Stopping container"
_REPEAT_SECONDS = 600  # an event that recurs after this long is recorded again
_MESSAGE_CHARS, _NAME_CHARS = 400, 253


class _Fact(NamedTuple):
    reason: str
    message: str
    is_warning: bool = False


def note_of(change: Change) -> HistoryEntry | None:
    """Return the note for a write, if any. If there are several facts, the first one supplies the reason."""
    if change.key.kind not in _NOTED:
        return None
    before, after = (side.obj if side is not None else None for side in (change.before, change.after))
    if isinstance(after, Event):
        return _event_note(change, before if isinstance(before, Event) else None, after)
    facts = list(_facts(before, after))
    newest = after or before
    if not facts or newest is None:
        return None
    node, owner = node_and_owner(newest)
    message = "; ".join(fact.message for fact in facts if fact.message)[:_MESSAGE_CHARS]
    is_warning = any(fact.is_warning for fact in facts)
    when = change.revision, change.unix_millis
    return HistoryEntry(*when, change.key, facts[0].reason, change.author, message, is_warning, node=node, owner=owner)


def node_and_owner(obj: Object) -> tuple[str, Key | None]:
    """Return the pod's node and the object's owning workload. A ReplicaSet is skipped in favour of its Deployment."""
    node, owner = (obj.spec.node_name or "") if isinstance(obj, Pod) else "", controller_of(obj)
    if owner is None:
        return node, None
    suffix = f"-{obj.metadata.labels.get(POD_TEMPLATE_HASH)}"
    if owner.kind == "ReplicaSet" and owner.name.endswith(suffix):
        return node, Key("Deployment", obj.metadata.namespace, owner.name.removesuffix(suffix))
    return node, Key(_stored_kind(owner.kind, owner.api_version), obj.metadata.namespace, owner.name[:_NAME_CHARS])


def is_healthy(workload: Workload) -> bool:
    """Return whether the workload has pods, and all desired pods are up to date and available."""
    desired, updated, available, present = _counts(workload)
    is_observed = (workload.status.observed_generation or 0) >= (workload.metadata.generation or 0)
    return is_observed and desired > 0 and updated == available == present == desired


def _counts(workload: Workload) -> tuple[int, int, int, int]:
    """Return the number of desired, updated, available and existing pods."""
    if isinstance(workload, DaemonSet):
        nodes = workload.status
        desired = nodes.desired_number_scheduled or 0
        return desired, nodes.updated_number_scheduled or 0, nodes.number_available or 0, desired
    pods = workload.status
    return workload.spec.replicas or 0, pods.updated_replicas or 0, pods.available_replicas or 0, pods.replicas or 0


def _facts(before: Object | None, after: Object | None) -> Iterator[_Fact]:
    match before, after:
        case Pod() as pod, None if pod.metadata.deletion_timestamp is None:
            yield _Fact(DELETED, "")
        case Pod() | None as old, Pod() as pod:
            yield from _pod_facts(old, pod)
        case None, Node():
            yield _Fact("Joined", "the node joined the cluster")
        case Node() as old_node, Node() as node:
            yield from _node_facts(old_node, node)
        case Job() as old_job, Job() as job:
            ended = find_condition(job, "Complete", "Failed")
            if ended is not None and ended.status == "True" != condition_status(old_job, ended.type):
                yield _Fact(ended.type, ended.message or "", ended.type == "Failed")
        case _ if isinstance(before, Workload) and isinstance(after, Workload):
            yield from _health_facts(before, after)


def _pod_facts(old: Pod | None, pod: Pod) -> Iterator[_Fact]:
    if pod.spec.node_name and (old is None or not old.spec.node_name):
        yield _Fact("Placed", f"scheduled on {pod.spec.node_name}")
    if old is None or old.metadata.deletion_timestamp is not None:
        return
    if pod.metadata.deletion_timestamp is not None:
        disruption = find_condition(pod, "DisruptionTarget")
        yield _Fact(DELETED, (disruption.message or "") if disruption is not None else "")
        return
    known = {each.name: each for each in (*old.status.init_container_statuses, *old.status.container_statuses)}
    for container in (*pod.status.init_container_statuses, *pod.status.container_statuses):
        yield from _container_facts(known.get(container.name), container)
    if pod.status.phase == "Failed" != old.status.phase and pod.status.reason:
        yield _Fact(pod.status.reason, pod.status.message or "", is_warning=True)
    if pod.status.is_ready and not old.status.is_ready:
        yield _Fact("Ready", "ready")
    elif old.status.is_ready and not pod.status.is_ready and not pod.has_finished:
        condition = find_condition(pod, "Ready")
        why = f": {condition.message}" if condition is not None and condition.message else ""
        yield _Fact("NotReady", f"not ready{why}", is_warning=True)


def _container_facts(old: ContainerStatus | None, container: ContainerStatus) -> Iterator[_Fact]:
    ended = _last_termination(container)
    if ended is not None and (old is None or _identity(_last_termination(old)) != _identity(ended)):
        why = f" ({ended.reason})" if ended.reason not in (None, "Completed", "Error") else ""
        yield _Fact("Exited", f"{container.name} exited with code {ended.exit_code}{why}", ended.exit_code != 0)
    if container.restart_count > (old.restart_count if old is not None else 0):
        yield _Fact("Restarted", f"{container.name} was restarted (restart {container.restart_count})")


def _last_termination(container: ContainerStatus) -> ContainerStateTerminated | None:
    return (container.state.terminated if container.state is not None else None) or container.last_state.terminated


def _identity(ended: ContainerStateTerminated | None) -> object:
    return (ended.container_id, ended.finished_at) if ended is not None else None


def _node_facts(old: Node, node: Node) -> Iterator[_Fact]:
    for condition in node.status.conditions:
        name, is_ok = condition.type, _is_condition_healthy(condition.type, condition.status)
        if is_ok == _is_condition_healthy(name, condition_status(old, name)):
            continue
        if name == "Ready":
            yield _Fact("Ready" if is_ok else "NotReady", condition.message or "", not is_ok)
        else:
            why = f": {condition.message}" if condition.message else ""
            yield _Fact((condition.reason or name)[:_NAME_CHARS], f"{name} is {condition.status}{why}", not is_ok)


def _is_condition_healthy(condition: str, status: str) -> bool:
    """Return whether a node condition is healthy. Most conditions name a fault, such as DiskPressure."""
    if condition in ("Ready", "TrafficEncrypted"):
        return status == "True"
    names_health = condition in (HOST_FITS_PODS, "PathMTUVerified", "RuntimeReady", "AutomaticUpdates")
    return status != ("False" if names_health else "True")


def _health_facts(old: Workload, new: Workload) -> Iterator[_Fact]:
    if is_asleep(new) and not is_asleep(old):
        yield _Fact(ASLEEP, "stopped, because the application was idle")
    if is_healthy(old) == is_healthy(new):
        return
    desired, _, available, _ = _counts(new)
    if is_healthy(new):
        yield _Fact(HEALTHY, f"{available} of {desired} pods are up to date and available")
    elif sleep_reason(new) == WAKING:
        yield _Fact(PROGRESSING, "waking up")
    elif old.metadata.generation != new.metadata.generation or _counts(old)[0] != desired:
        yield _Fact(PROGRESSING, f"{desired} pods desired")
    else:
        yield _Fact(DEGRADED, f"{available} of {desired} pods are available", is_warning=True)


def _event_note(change: Change, old: Event | None, event: Event) -> HistoryEntry | None:
    """Return a note for a new event, and for its 2nd, 4th, 8th ... repetition."""
    reason, message, count = event.reason or "", (event.message or "").strip()[:_MESSAGE_CHARS], _count(event)
    if reason in _ROUTINE or message.startswith(_ROUTINE_STOP):
        return None
    if old is not None and (count == _count(old) or not (count.bit_count() == 1 or _was_quiet(old, event))):
        return None
    about = event.involved_object
    kind = _stored_kind(about.kind or "", about.api_version or "")
    return HistoryEntry(
        change.revision,
        change.unix_millis,
        Key(kind, about.namespace or "", (about.name or "")[:_NAME_CHARS]),
        reason[:_NAME_CHARS],
        change.author,
        f"{message} ({count} times)" if count > 1 else message,
        is_warning=event.type == "Warning",
        is_event=True,
        node=(event.source.host or "")[:_NAME_CHARS],
    )


def _count(event: Event) -> int:
    return (event.series.count if event.series is not None else event.count) or 1


def _was_quiet(old: Event, event: Event) -> bool:
    then, now = old.last_timestamp, event.last_timestamp
    return then is not None and now is not None and (now - then).total_seconds() >= _REPEAT_SECONDS


def _stored_kind(kind: str, api_version: str) -> str:
    is_built_in = api_version.rpartition("/")[0] in _BUILT_IN_GROUPS
    return (kind if is_built_in else kind_name(kind, api_version))[: 2 * _NAME_CHARS]
