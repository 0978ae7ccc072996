"""Predicates on pods and other objects that several controllers share. Source: Kubernetes, "Pod Lifecycle"."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta

from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment, DeploymentStrategy, ReplicaSet
from orchestr8.store.view import View
from orchestr8.util.clock import is_future


def pods_of(view: View, owner: Object) -> list[Pod]:
    """Return the unfinished pods of a workload or an operation."""
    owned = view.owned_by(owner.metadata)
    owned += [pod for each in owned if isinstance(each, ReplicaSet) for pod in view.owned_by(each.metadata)]
    return [each for each in owned if isinstance(each, Pod) and not each.has_finished]


def is_active(pod: Pod) -> bool:
    """Return whether the pod counts as a replica: it is neither finished nor terminating."""
    return not pod.has_finished and pod.metadata.deletion_timestamp is None


def available_at(pod: Pod, min_ready_seconds: int) -> datetime | None:
    """Return when the pod becomes available, or None if it is not ready."""
    ready = find_condition(pod, "Ready")
    if ready is None or ready.status != "True":
        return None
    ready_since = ready.last_transition_time or pod.metadata.creation_timestamp
    return ready_since + timedelta(seconds=min_ready_seconds) if ready_since is not None else None


def is_available(pod: Pod, min_ready_seconds: int, now: datetime) -> bool:
    if min_ready_seconds == 0:
        return pod.is_ready
    at = available_at(pod, min_ready_seconds)
    return at is not None and (at <= now or is_future(at - timedelta(seconds=min_ready_seconds), now))


def next_available(pods: Iterable[Pod], min_ready_seconds: int | None, now: datetime) -> datetime | None:
    """Return when the next of ``pods`` becomes available. No change signals this, so the caller must requeue."""
    moments = (available_at(pod, min_ready_seconds) for pod in pods) if min_ready_seconds else ()
    return min((moment for moment in moments if moment is not None and moment > now), default=None)


def earliest(*moments: datetime | None) -> datetime | None:
    return min(filter(None, moments), default=None)


def is_controlled_by(obj: Object, uid: str) -> bool:
    owner = controller_of(obj)
    return owner is not None and owner.uid == uid


def replacing_all_pods(workload: Object) -> Object:
    """Return the workload for a simulation in which no pod of an earlier template is created again."""
    if not isinstance(workload, Deployment):
        return workload
    return change(workload, spec=change(workload.spec, strategy=DeploymentStrategy(type="Recreate")))
