"""Decide the next step of a Job: count what has finished, then end it, suspend it, or create the pods that it lacks.

One look does one of these, on counts that are stored already: so nothing is decided twice, and a new leader goes on
where the last one stopped. Pure. Source: Kubernetes, "Jobs" (Parallel execution, Suspending a Job, Elastic Jobs).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from itertools import islice

import msgspec

from orchestr8.api import selectors
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.api.status import has_condition
from orchestr8.api.workloads.indexes import Indexes
from orchestr8.api.workloads.jobs import Job
from orchestr8.clock import to_seconds
from orchestr8.master import pod_admission
from orchestr8.master.batches import key_of
from orchestr8.master.controllers import Moment, job_pods, job_status, workload_pods
from orchestr8.master.controllers.job_pods import (
    IndexFailures,
    ended_at,
    index_of,
    is_tracked,
    new_pods,
    released,
    tracked,
)
from orchestr8.master.controllers.object_state import is_active, is_controlled_by
from orchestr8.master.controllers.replicaset import pods_to_delete
from orchestr8.names import NameGenerator
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, Update, UpdateStatus, Write
from orchestr8.store.view import Change, View

_OURS = "kubernetes.io/job-controller"
_REFUSED_PAUSE_SECONDS = 10  # until pods that may not be made are tried again
_NOTES_AT_ONCE = 5  # more pods than this share one event


def decide(view: View, key: Key, now: Moment, names: NameGenerator) -> Plan:
    """Plan one Job, or a pod whose Job is gone."""
    if key.kind == "Pod":
        pod = view.get(Pod, key.namespace, key.name)
        return Plan((Update(released(pod)),)) if pod is not None and _is_stray(view, pod) else NOTHING
    job = view.get(Job, key.namespace, key.name)
    if job is None or job.spec.managed_by not in (None, _OURS):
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
        return Plan(tuple(_marked(job, write.obj) for write in claims if isinstance(write.obj, Pod)))
    return _Step(view, job, pods, now.wall, names).plan()


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a Job's own key; for a pod its Job, or those that may adopt it; and pods that are left without their
    Job."""
    yield from workload_pods.affected(change, "Job", lambda orphan: _may_adopt(view, orphan))
    left: list[Object] = [change.after.obj] if change.after is not None else []
    if change.before is not None and change.after is None:
        left = view.owned_by(change.before.obj.metadata.uid)
    yield from (key_of(pod) for pod in left if isinstance(pod, Pod) and _is_stray(view, pod))


def all_keys(view: View) -> Iterable[Key]:
    yield from (stored.key for stored in view.stored_list("Job"))
    yield from (key_of(pod) for pod in view.list(Pod) if _is_stray(view, pod))


def _may_adopt(view: View, orphan: Object) -> Iterator[Key]:
    if isinstance(orphan, Pod) and orphan.metadata.labels:
        for job in view.list(Job, orphan.metadata.namespace):
            if selectors.from_object(job.spec.selector).matches(orphan.metadata.labels):
                yield key_of(job)


def _is_stray(view: View, pod: Pod) -> bool:
    """Return whether a pod waits to be counted by a Job that is gone."""
    if not is_tracked(pod):
        return False
    owner = controller_of(pod)
    job = view.get(Job, pod.metadata.namespace, owner.name) if owner is not None and owner.kind == "Job" else None
    return job is None or owner is None or job.metadata.uid != owner.uid


def _marked(job: Job, pod: Pod) -> Write:
    """Return the pod's update with or without the finalizer: one that is adopted will be counted, a released one
    not."""
    return Update(tracked(pod) if is_controlled_by(pod, job.metadata.uid) else released(pod))


class _Step:
    """Collects what one look decides, when all finished pods are counted."""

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
        self._over = Indexes.parse_leniently(job.status.completed_indexes) | Indexes.parse_leniently(
            job.status.failed_indexes
        )
        self._writes: list[Write] = []
        self._notes: list[PlannedEvent] = []
        self._wake_at: list[datetime] = []

    def plan(self) -> Plan:
        reason = job_status.recorded_reason(self._job)
        if reason is not None:
            self._remove(self._active, counted=reason.target == "FailureTarget")
            self._finish(reason)
        elif (reason := job_status.reason_to_end(self._job, self._active, self._now)) is not None:
            # Written down before anything is done about it: what it was seen from may go with the pods.
            self._status = job_status.with_reason(self._status, reason, self._now)
            self._finish(reason)
        elif self._job.spec.suspend:
            self._rest()
        else:
            self._go_on()
        # One that is as it was is not written.
        self._writes.append(UpdateStatus(msgspec.structs.replace(self._job, status=self._status)))
        return Plan(tuple(self._writes), tuple(self._notes), min(self._wake_at, default=None))

    def _finish(self, reason: job_status.EndReason) -> None:
        if not self._active and not self._terminating and not any(map(is_tracked, self._pods)):
            self._status, note = job_status.finish(self._job, self._status, reason, self._now)
            self._notes.append(note)

    def _rest(self) -> None:
        self._remove(self._active)
        self._status = msgspec.structs.replace(self._status, start_time=None)
        if not has_condition(self._job, "Suspended"):
            self._tell("Suspended", "True", "JobSuspended", "Job suspended")

    def _go_on(self) -> None:
        resumed = has_condition(self._job, "Suspended")
        if resumed:
            self._tell("Resumed", "False", "JobResumed", "Job resumed")
        if resumed or self._status.start_time is None:
            self._status = msgspec.structs.replace(self._status, start_time=to_seconds(self._now))
        due = job_status.deadline(msgspec.structs.replace(self._job, status=self._status))
        if due is not None:
            self._wake_at.append(due)
        surplus = self._surplus()
        if surplus:
            self._remove(surplus)
            return
        missing = self._wanted() - len(self._active)
        if self._job.spec.pod_replacement_policy == "Failed":
            missing -= len(self._terminating)
        missing = min(missing, workload_pods.creatable_pods(self._active))
        if missing > 0:
            self._create(missing)

    def _tell(self, event: str, value: str, reason: str, message: str) -> None:
        self._status = job_status.with_condition(self._status, "Suspended", value, reason, message, self._now)
        self._notes.append(PlannedEvent(self._job, "Normal", event, message))

    def _wanted(self) -> int:
        """Return how many pods shall be active: never more than still have to succeed."""
        parallelism, succeeded = self._job.spec.parallelism or 0, self._status.succeeded or 0
        if self._job.spec.completions is None:
            return len(self._active) if succeeded else parallelism
        return min(parallelism, self._job.spec.completions - succeeded)

    def _surplus(self) -> list[Pod]:
        """Return active pods of an index that is not wanted or has one already, then those whose loss costs least."""
        unwanted, others = [], []
        taken: set[int | None] = set()
        for pod in self._active:
            index = index_of(pod)
            if self._is_indexed and (index is None or index in taken or index in self._over or index >= self._indexes):
                unwanted.append(pod)
            else:
                others.append(pod)
            taken.add(index)
        too_many = len(others) - self._wanted()
        return unwanted + pods_to_delete(others, too_many, self._now) if too_many > 0 else unwanted

    def _create(self, missing: int) -> None:
        job = self._job
        refused = pod_admission.refusal_reason(job.spec.template, job.metadata.namespace, self._view)
        if refused:
            self._notes.append(PlannedEvent(job, "Warning", "FailedCreate", f"Error creating: {refused}"))
            self._wake_at.append(self._now + timedelta(seconds=_REFUSED_PAUSE_SECONDS))
            return
        if job.spec.backoff_limit_per_index is None:
            retry_at = job_pods.retry_at(self._pods, self._now)
            if retry_at is not None and retry_at > self._now:
                self._wake_at.append(retry_at)
                return
        wanted = islice(self._free_indexes(), missing) if self._is_indexed else [(None, IndexFailures())] * missing
        created = new_pods(job, wanted, self._names)
        self._writes += [Create(pod) for pod in created]
        self._status = msgspec.structs.replace(self._status, active=len(self._active) + len(created) or None)
        self._note_pods(created, "SuccessfulCreate", "Created")

    def _free_indexes(self) -> Iterator[tuple[int, IndexFailures]]:
        """Yield the indexes that lack a pod and need not wait, with how often each has failed."""
        waits_for_end = self._job.spec.pod_replacement_policy == "Failed"
        taken = {index_of(pod) for pod in (*self._active, *(self._terminating if waits_for_end else ()))}
        retried = job_pods.awaiting_retry(self._job, self._pods)
        for index in self._over.missing(self._indexes):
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
        """Delete pods. ``counted``: their end is a failure of the Job."""
        if not pods:
            return
        removed_uids = {pod.metadata.uid for pod in pods}
        self._writes += [Remove(pod if counted else released(pod)) for pod in pods]
        status = job_status.with_pod_counts(
            self._status, [pod for pod in self._pods if pod.metadata.uid not in removed_uids]
        )
        ending_now = sum(bool(pod.spec.node_name) for pod in pods)
        self._status = msgspec.structs.replace(status, terminating=(status.terminating or 0) + ending_now)
        self._note_pods(pods, "SuccessfulDelete", "Deleted")

    def _note_pods(self, pods: list[Pod], reason: str, verb: str) -> None:
        messages = [f"{verb} {len(pods)} pods"] if len(pods) > _NOTES_AT_ONCE else []
        messages = messages or [f"{verb} pod: {pod.metadata.name}" for pod in pods]
        self._notes += [PlannedEvent(self._job, "Normal", reason, message) for message in messages]
