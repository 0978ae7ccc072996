"""Reconcile a Job: count its finished pods, then finish it, suspend it or create missing pods. Pure.

Each reconcile takes one of these steps, based only on stored counts. No decision is made twice, and a new leader
resumes where the previous one stopped. Source: Kubernetes, "Jobs" (Parallel execution, Suspending a Job, Elastic Jobs).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from itertools import islice

import msgspec

from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.indexes import Indexes
from orchestr8.api.workloads.jobs import Job
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.workloads import job_pods, job_status, workload_pods
from orchestr8.master.controllers.workloads.job_pods import (
    IndexFailures,
    ended_at,
    index_of,
    is_tracked,
    new_pods,
    released,
    tracked,
)
from orchestr8.master.controllers.workloads.replicaset import pods_to_delete
from orchestr8.master.policy import pod_admission
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.object_state import is_active, is_controlled_by
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, Update, UpdateStatus, Write
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds
from orchestr8.util.names import NameGenerator

_CONTROLLER_NAME = "kubernetes.io/job-controller"
_REJECTED_RETRY_SECONDS = 10  # delay before retrying pods that admission rejected
_POD_EVENTS_MAX = 5  # larger batches of pods share one event


def decide(view: View, key: Key, now: Moment, names: NameGenerator) -> Plan:
    """Reconcile one Job, or a pod whose Job no longer exists."""
    if key.kind == "Pod":
        pod = view.get(Pod, key.namespace, key.name)
        return Plan((Update(released(pod)),)) if pod is not None and _is_stray(view, pod) else NOTHING
    job = view.get(Job, key.namespace, key.name)
    if job is None or job.spec.managed_by not in (None, _CONTROLLER_NAME):
        return NOTHING
    if (outcome := job_status.finished_condition(job)) is not None:
        return job_status.expire(job, outcome.last_transition_time, now.wall)
    job = job_status.without_removed_indexes(job)
    if counts := job_status.count_finished_pods(view, job, workload_pods.owned(view, job), now.wall):
        return Plan(counts)
    if job.metadata.deletion_timestamp is not None:
        return NOTHING
    claims, pods = workload_pods.claim(view, job, selectors.from_object(job.spec.selector))
    if claims:
        return Plan(tuple(_update_finalizer(job, write.obj) for write in claims if isinstance(write.obj, Pod)))
    return _Reconciler(view, job, pods, now.wall, names).plan()


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a changed Job, the owner or potential owners of a changed pod, and pods whose Job no longer exists."""
    yield from workload_pods.affected(change, "Job", lambda orphan: _potential_owners(view, orphan))
    candidates: list[Object] = [change.after.obj] if change.after is not None else []
    if change.before is not None and change.after is None:
        candidates = view.owned_by(change.before.obj.metadata)
    yield from (key_of(pod) for pod in candidates if isinstance(pod, Pod) and _is_stray(view, pod))


def all_keys(view: View) -> Iterable[Key]:
    yield from (stored.key for stored in view.stored_list("Job"))
    yield from (key_of(pod) for pod in view.list(Pod) if _is_stray(view, pod))


def _potential_owners(view: View, orphan: Object) -> Iterator[Key]:
    if isinstance(orphan, Pod) and orphan.metadata.labels:
        for job in view.list(Job, orphan.metadata.namespace):
            if selectors.from_object(job.spec.selector).matches(orphan.metadata.labels):
                yield key_of(job)


def _is_stray(view: View, pod: Pod) -> bool:
    """Return whether a pod still has the tracking finalizer of a Job that no longer exists."""
    if not is_tracked(pod):
        return False
    owner = controller_of(pod)
    job = view.get(Job, pod.metadata.namespace, owner.name) if owner is not None and owner.kind == "Job" else None
    return job is None or owner is None or job.metadata.uid != owner.uid


def _update_finalizer(job: Job, pod: Pod) -> Write:
    """Return an update that adds the tracking finalizer to an adopted pod, or removes it from a released pod."""
    return Update(tracked(pod) if is_controlled_by(pod, job.metadata.uid) else released(pod))


class _Reconciler:
    """One reconcile of a Job whose finished pods have all been counted."""

    def __init__(self, view: View, job: Job, pods: list[Pod], now: datetime, names: NameGenerator) -> None:
        self._view = view
        self._job = job
        self._pods = pods
        self._now = now
        self._names = names
        self._active = [pod for pod in pods if is_active(pod)]
        self._terminating = [pod for pod in pods if job_status.is_terminating(pod)]
        self._status = job_status.with_pod_counts(job.status, pods)
        self._is_indexed = job.spec.completion_mode == "Indexed"
        self._indexes = job.spec.completions or 0
        self._finished_indexes = Indexes.parse_leniently(job.status.completed_indexes) | Indexes.parse_leniently(
            job.status.failed_indexes
        )
        self._writes: list[Write] = []
        self._fallback: tuple[Write, ...] = ()
        self._events: list[PlannedEvent] = []
        self._wake_at: list[datetime] = []

    def plan(self) -> Plan:
        reason = job_status.recorded_reason(self._job)
        if reason is not None:
            self._remove(self._active, counted=reason.target == "FailureTarget")
            self._finish(reason)
        elif (reason := job_status.reason_to_end(self._job, self._active, self._now)) is not None:
            # Record the reason before acting on it, because the evidence may be deleted with the pods.
            self._status = job_status.with_reason(self._status, reason, self._now)
            self._finish(reason)
        elif self._job.spec.suspend:
            self._suspend()
        else:
            self._manage_pods()
        # The loop skips the write if the status is unchanged.
        self._writes.append(UpdateStatus(msgspec.structs.replace(self._job, status=self._status)))
        return Plan(tuple(self._writes), tuple(self._events), min(self._wake_at, default=None), fallback=self._fallback)

    def _finish(self, reason: job_status.EndReason) -> None:
        if not self._active and not self._terminating and not any(map(is_tracked, self._pods)):
            self._status, event = job_status.finish(self._job, self._status, reason, self._now)
            self._events.append(event)

    def _suspend(self) -> None:
        self._remove(self._active)
        self._status = msgspec.structs.replace(self._status, start_time=None)
        if not has_condition(self._job, "Suspended"):
            self._set_suspended("Suspended", "True", "JobSuspended", "Job suspended")

    def _manage_pods(self) -> None:
        resumed = has_condition(self._job, "Suspended")
        if resumed:
            self._set_suspended("Resumed", "False", "JobResumed", "Job resumed")
        if resumed or self._status.start_time is None:
            self._status = msgspec.structs.replace(self._status, start_time=to_seconds(self._now))
        due = job_status.deadline(msgspec.structs.replace(self._job, status=self._status))
        if due is not None:
            self._wake_at.append(due)
        surplus = self._surplus()
        if surplus:
            self._remove(surplus)
            return
        missing = self._desired_active() - len(self._active)
        if self._job.spec.pod_replacement_policy == "Failed":
            missing -= len(self._terminating)
        missing = min(missing, workload_pods.creatable_pods(self._active))
        if missing > 0:
            self._create(missing)

    def _set_suspended(self, event: str, value: str, reason: str, message: str) -> None:
        self._status = job_status.with_condition(self._status, "Suspended", value, reason, message, self._now)
        self._events.append(PlannedEvent(self._job, "Normal", event, message))

    def _desired_active(self) -> int:
        """Return the desired number of active pods, which never exceeds the remaining completions."""
        parallelism, succeeded = self._job.spec.parallelism or 0, self._status.succeeded or 0
        if self._job.spec.completions is None:
            return len(self._active) if succeeded else parallelism
        return min(parallelism, self._job.spec.completions - succeeded)

    def _surplus(self) -> list[Pod]:
        """Return the active pods to delete: those with an unneeded or duplicate index, then the cheapest to lose."""
        unwanted, others = [], []
        taken: set[int | None] = set()
        for pod in self._active:
            index = index_of(pod)
            if self._is_indexed and (
                index is None or index in taken or index in self._finished_indexes or index >= self._indexes
            ):
                unwanted.append(pod)
            else:
                others.append(pod)
            taken.add(index)
        too_many = len(others) - self._desired_active()
        return unwanted + pods_to_delete(others, too_many, self._now) if too_many > 0 else unwanted

    def _create(self, missing: int) -> None:
        job = self._job
        rejection = pod_admission.rejection_reason(job.spec.template, job.metadata.namespace, self._view)
        if rejection:
            self._events.append(PlannedEvent(job, "Warning", "FailedCreate", f"Error creating: {rejection}"))
            self._wake_at.append(self._now + timedelta(seconds=_REJECTED_RETRY_SECONDS))
            return
        if job.spec.backoff_limit_per_index is None:
            retry_at = job_pods.retry_at(self._pods, self._now)
            if retry_at is not None and retry_at > self._now:
                self._wake_at.append(retry_at)
                return
        desired = islice(self._free_indexes(), missing) if self._is_indexed else [(None, IndexFailures())] * missing
        created = new_pods(job, desired, self._names)
        self._writes += [Create(pod) for pod in created]
        self._fallback = (UpdateStatus(msgspec.structs.replace(job, status=self._status)),)
        self._status = msgspec.structs.replace(self._status, active=len(self._active) + len(created) or None)
        self._record_pod_events(created, "SuccessfulCreate", "Created")

    def _free_indexes(self) -> Iterator[tuple[int, IndexFailures]]:
        """Yield the indexes that need a pod and are not in backoff, with their failure counts."""
        waits_for_termination = self._job.spec.pod_replacement_policy == "Failed"
        taken = {index_of(pod) for pod in (*self._active, *(self._terminating if waits_for_termination else ()))}
        retried = job_pods.awaiting_retry(self._job, self._pods)
        for index in self._finished_indexes.missing(self._indexes):
            if index in taken:
                continue
            last = retried.get(index)
            before = job_pods.failures_after(self._job, last) if last is not None else IndexFailures()
            due = ended_at(last, self._now) + job_pods.retry_delay(before.total) if last is not None else self._now
            if due <= self._now:
                yield index, before
            else:
                self._wake_at.append(due)

    def _remove(self, pods: list[Pod], *, counted: bool = False) -> None:
        """Delete pods. With ``counted``, they count as failures of the Job."""
        if not pods:
            return
        removed_uids = {pod.metadata.uid for pod in pods}
        self._writes += [Remove(pod if counted else released(pod)) for pod in pods]
        status = job_status.with_pod_counts(
            self._status, [pod for pod in self._pods if pod.metadata.uid not in removed_uids]
        )
        newly_terminating = sum(bool(pod.spec.node_name) for pod in pods)
        self._status = msgspec.structs.replace(status, terminating=(status.terminating or 0) + newly_terminating)
        self._record_pod_events(pods, "SuccessfulDelete", "Deleted")

    def _record_pod_events(self, pods: list[Pod], reason: str, verb: str) -> None:
        messages = [f"{verb} {len(pods)} pods"] if len(pods) > _POD_EVENTS_MAX else []
        messages = messages or [f"{verb} pod: {pod.metadata.name}" for pod in pods]
        self._events += [PlannedEvent(self._job, "Normal", reason, message) for message in messages]
