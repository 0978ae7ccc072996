"""Create and delete the pods of a ReplicaSet or ReplicationController, and maintain its status.

Pods belong to a set by owner reference (workload_pods.py). Terminating and finished pods do not count as replicas, so
their replacements start immediately. A scale-down deletes the pods that are cheapest to lose (``_deletion_rank``).
completed_replicas.py describes the exception for finished pods, and state/sleep.py that for a sleeping Deployment.

Source: Kubernetes, "ReplicaSet", and the ranking in its controller_utils.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from functools import partial
from typing import Any

import msgspec

from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.conditions import find_condition, transition_time
from orchestr8.api.meta import LabelSelector, Object, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import COMPLETED_PODS
from orchestr8.api.workloads.replicas import ReplicaSet, ReplicaSetCondition
from orchestr8.api.workloads.replication_controller import ReplicationController, ReplicationControllerCondition
from orchestr8.api.workloads.sleep import WAKING
from orchestr8.master.controllers import Denial, Moment
from orchestr8.master.controllers.workloads import completed_replicas, workload_pods
from orchestr8.master.policy import pod_admission
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.object_state import available_at, earliest, is_active, is_available, next_available
from orchestr8.master.state.sleep import has_sleep_changed, is_asleep, owning_deployment, sleep_reason
from orchestr8.master.volume_rules.waking import waking_tolerations
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, Update, UpdateStatus, Write
from orchestr8.store.view import Change, View
from orchestr8.util.clock import past_time, to_seconds
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import Backoff

PodSet = ReplicaSet | ReplicationController
_KINDS: dict[str, type[PodSet]] = {"ReplicaSet": ReplicaSet, "ReplicationController": ReplicationController}
POD_DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
_FAILURE_WINDOW_SECONDS = 600
_BACKOFF = Backoff(1, 300)
_REJECTED_RETRY_SECONDS = 10
_FAILURE = "ReplicaFailure"
_FAILURE_REASONS = {"create": "FailedCreate", "delete": "FailedDelete"}


def decide(view: View, key: Key, now: Moment, names: NameGenerator) -> Plan:
    """Reconcile one ReplicaSet or ReplicationController."""
    replica_set: PodSet | None = view.get(_KINDS[key.kind], key.namespace, key.name)
    if replica_set is None:
        return NOTHING
    selector = selectors.from_workload(replica_set.spec.selector)
    if replica_set.metadata.deletion_timestamp is not None:
        return Plan(tuple(_status_writes(replica_set, _active_pods(view, replica_set), now.wall)))
    claims, pods = workload_pods.claim(view, replica_set, selector, may_adopt=is_active)
    active = [pod for pod in pods if is_active(pod)]
    desired = 1 if replica_set.spec.replicas is None else replica_set.spec.replicas
    deployment = owning_deployment(view, replica_set)
    if is_asleep(deployment):
        status_writes = tuple(_status_writes(replica_set, [], now.wall, absent=desired))
        return Plan((*claims, *map(Remove, active), *status_writes))
    completed = 0
    if completed_replicas.may_complete(replica_set.spec.template):
        if recording := _record_completed(replica_set, pods, max(desired - len(active), 0)):
            return Plan((*claims, *recording))
        completed = len(completed_replicas.recorded_names(replica_set))
    missing = desired - completed - len(active)
    retry_at = _backoff_until(pods, desired, now.wall) if missing > 0 else None
    changes: list[Write] = []
    events: tuple[PlannedEvent, ...] = ()
    rejection = pod_admission.rejection_reason(replica_set.spec.template, key.namespace, view) if missing > 0 else ""
    if rejection:
        retry_at = now.wall + timedelta(seconds=_REJECTED_RETRY_SECONDS)
        events = (PlannedEvent(replica_set, "Warning", "FailedCreate", f"Error creating: {rejection}"),)
    elif missing > 0 and retry_at is None:
        pod = workload_pods.pod_from_template(
            replica_set, completed_replicas.with_restart_policy(replica_set.spec.template)
        )
        if deployment is not None and sleep_reason(deployment) == WAKING:
            tolerations = (*pod.spec.tolerations, *waking_tolerations(view, deployment))
            pod = msgspec.structs.replace(pod, spec=msgspec.structs.replace(pod.spec, tolerations=tolerations))
        created = [
            workload_pods.with_generated_name(pod, names)
            for _ in range(min(missing, workload_pods.creatable_pods(active)))
        ]
        changes = [Create(pod) for pod in created]
        events = workload_pods.pod_events(replica_set, created, "SuccessfulCreate", "Created")
    elif missing < 0:
        victims = pods_to_delete(active, -missing, now.wall)
        changes = [Remove(pod) for pod in victims]
        events = workload_pods.pod_events(replica_set, victims, "SuccessfulDelete", "Deleted")
    denial = Denial("create", "Pod", rejection) if rejection else None
    status_writes = tuple(_status_writes(replica_set, active, now.wall, denial, completed))
    return Plan(
        writes=(*claims, *changes, *status_writes),
        fallback=(*claims, *status_writes),
        events=events,
        wake_at=earliest(next_available(active, replica_set.spec.min_ready_seconds, now.wall), retry_at),
    )


def after_denial(view: View, key: Key, now: Moment, denial: Denial) -> Plan:
    """Set ReplicaFailure. The next plan that succeeds removes it."""
    replica_set: PodSet | None = view.get(_KINDS[key.kind], key.namespace, key.name)
    if replica_set is None:
        return NOTHING
    may_complete = completed_replicas.may_complete(replica_set.spec.template)
    completed = len(completed_replicas.recorded_names(replica_set)) if may_complete else 0
    return Plan(tuple(_status_writes(replica_set, _active_pods(view, replica_set), now.wall, denial, completed)))


def _active_pods(view: View, replica_set: PodSet) -> list[Pod]:
    selector = selectors.from_workload(replica_set.spec.selector)
    owned = workload_pods.owned(view, replica_set)
    return [pod for pod in owned if selector.matches(pod.metadata.labels) and is_active(pod)]


def _record_completed(replica_set: PodSet, pods: list[Pod], limit: int) -> list[Write]:
    """Return the writes that record up to ``limit`` completed pods and delete the others."""
    recorded, completed = completed_replicas.recorded_names(replica_set), completed_replicas.completed_pods(pods)
    names = list(dict.fromkeys((*recorded, *sorted(pod.metadata.name for pod in completed))))[:limit]
    writes: list[Write] = [Remove(pod) for pod in completed if pod.metadata.name not in names]
    if names != recorded:
        annotations = {key: text for key, text in replica_set.metadata.annotations.items() if key != COMPLETED_PODS}
        annotations |= {COMPLETED_PODS: ",".join(names)} if names else {}
        writes.append(Update(with_metadata(replica_set, annotations=annotations)))
    return writes


def pods_to_delete(active: list[Pod], count: int, now: datetime) -> list[Pod]:
    """Return the ``count`` pods that are cheapest to lose."""
    on_node = Counter(pod.spec.node_name for pod in active if pod.spec.node_name)
    return sorted(active, key=lambda pod: _deletion_rank(pod, on_node, now))[:count]


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a changed set, the owner or potential owners of a changed pod, or the sets that fall asleep or wake."""
    if change.key.kind == "Deployment":
        if change.after is not None and has_sleep_changed(change):
            yield from (key_of(each) for each in view.owned_by(change.after.obj.metadata) if each.kind in _KINDS)
        return
    for kind, cls in _KINDS.items():
        yield from workload_pods.affected(change, kind, partial(_potential_owners, view, cls))


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for kind in _KINDS for stored in view.stored_list(kind))


def _potential_owners(view: View, cls: type[PodSet], orphan: Object) -> Iterator[Key]:
    if isinstance(orphan, Pod) and orphan.metadata.labels:
        labels = orphan.metadata.labels
        for each in view.list(cls, orphan.metadata.namespace):
            selector = each.spec.selector
            if isinstance(selector, LabelSelector) and not selector.match_labels.items() <= labels.items():
                continue  # much cheaper than building the selector, and a namespace can have hundreds
            if selectors.from_workload(selector).matches(labels):
                yield key_of(each)


def _deletion_rank(pod: Pod, on_node: Counter[str], now: datetime) -> tuple[Any, ...]:
    """Return the sort key for scale-down.

    Deleted first: unscheduled pods, then pending, unready, lowest deletion cost, most replicas on the node, and newest.
    """
    ready = pod.is_ready
    ready_at = available_at(pod, 0) or now
    restarts = max((status.restart_count for status in pod.status.container_statuses), default=0)
    created = pod.metadata.creation_timestamp or now
    return (
        bool(pod.spec.node_name),
        {"Pending": 0, "Unknown": 1}.get(pod.status.phase or "Pending", 2),
        ready,
        _deletion_cost(pod),
        -on_node[pod.spec.node_name or ""],
        -ready_at.timestamp(),
        -restarts,
        -created.timestamp(),
        pod.metadata.name,
    )


def _deletion_cost(pod: Pod) -> int:
    text = pod.metadata.annotations.get(POD_DELETION_COST, "0")
    return int(text) if text.removeprefix("-").isdecimal() and len(text) <= 11 else 0


def _status_writes(
    replica_set: PodSet, active: list[Pod], now: datetime, denial: Denial | None = None, absent: int = 0
) -> Iterator[Write]:
    """Yield the status update, if there is one. ``denial`` explains why pods cannot be created or deleted.

    ``absent`` replicas have completed or are asleep. They count as available, because nothing is missing or unhealthy.
    """
    spec = replica_set.spec
    labels = spec.template.metadata.labels.items()
    min_ready_seconds = spec.min_ready_seconds or 0
    status = msgspec.structs.replace(
        replica_set.status,
        replicas=absent + len(active),
        fully_labeled_replicas=absent + sum(labels <= pod.metadata.labels.items() for pod in active) or None,
        ready_replicas=absent + sum(pod.is_ready for pod in active) or None,
        available_replicas=absent + sum(is_available(pod, min_ready_seconds, now) for pod in active) or None,
        observed_generation=replica_set.metadata.generation,
        conditions=_conditions(replica_set, denial, now),
    )
    if status != replica_set.status:
        yield UpdateStatus(msgspec.structs.replace(replica_set, status=status))


def _conditions(replica_set: PodSet, denial: Denial | None, now: datetime) -> tuple[Any, ...]:
    """Return the conditions, with ReplicaFailure while pods are rejected. Other conditions are preserved."""
    others = tuple(each for each in replica_set.status.conditions if each.type != _FAILURE)
    if denial is None or denial.verb not in _FAILURE_REASONS:
        return others
    since = transition_time(find_condition(replica_set, _FAILURE), "True", to_seconds(now))
    condition = ReplicaSetCondition if isinstance(replica_set, ReplicaSet) else ReplicationControllerCondition
    reason = _FAILURE_REASONS[denial.verb]
    failure = condition(type=_FAILURE, status="True", reason=reason, message=denial.message, last_transition_time=since)
    return (*others, failure)


def _backoff_until(pods: list[Pod], desired: int, now: datetime) -> datetime | None:
    """Return when pod creation may resume, if there are at least as many recent failures as replicas.

    The backoff doubles with each further round of failures.
    """
    failed = [past_time(pod.metadata.creation_timestamp, now) for pod in pods if pod.status.phase == "Failed"]
    recent = [at for at in failed if at > now - timedelta(seconds=_FAILURE_WINDOW_SECONDS)]
    rounds = len(recent) // max(1, desired)
    if rounds == 0:
        return None
    at = max(recent) + timedelta(seconds=_BACKOFF.after(rounds))
    return at if at > now else None
