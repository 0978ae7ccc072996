"""Count the finished pods of a Job, and decide when and why the Job finishes. Pure.

Each pod is counted exactly once, despite leader changes and pod deletions: a pod is in the counts if and only if its
finalizer has been removed. Both are written in one transaction, which must never be split, so pods are counted in
batches that fit. See docs/development/design/workloads.md.

A Job finishes in two steps. First the reason is recorded (FailureTarget or SuccessCriteriaMet). Once no pod is running
or uncounted, the Job becomes Failed or Complete and never changes again.

Source: Kubernetes, "Jobs" (Job termination and cleanup, Success policy, Terminal Job conditions).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta

import msgspec

from orchestr8 import limits
from orchestr8.api.machinery.conditions import find_condition, has_condition, replace_condition
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.indexes import Indexes
from orchestr8.api.workloads.jobs import Job, JobCondition, JobStatus
from orchestr8.master.controllers.transactions import GUARDED_WRITES
from orchestr8.master.controllers.workloads import job_pods
from orchestr8.master.controllers.workloads.job_pods import index_of, is_tracked, released
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.object_state import is_active
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Remove, Update, UpdateStatus, Write
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds

_OUTCOMES = {"FailureTarget": "Failed", "SuccessCriteriaMet": "Complete"}
_BATCH_BYTES = limits.TXN_BYTES // 2
_BATCH_PODS = GUARDED_WRITES - 1  # one write is reserved for the Job


class EndReason(msgspec.Struct, frozen=True):
    """The reason why a Job finishes. ``target`` is FailureTarget or SuccessCriteriaMet."""

    target: str
    reason: str
    message: str


def finished_condition(job: Job) -> JobCondition | None:
    """Return the Complete or Failed condition of a finished Job."""
    return next((find_condition(job, kind) for kind in _OUTCOMES.values() if has_condition(job, kind)), None)


def recorded_reason(job: Job) -> EndReason | None:
    """Return the recorded reason why the Job is finishing, or None."""
    recorded = next((find_condition(job, target) for target in _OUTCOMES if has_condition(job, target)), None)
    return EndReason(recorded.type, recorded.reason or "", recorded.message or "") if recorded is not None else None


def reason_to_end(job: Job, active: list[Pod], now: datetime) -> EndReason | None:
    """Return the reason why the Job must finish now, based on its counts and active pods, or None."""
    spec, status = job.spec, job.status
    if (status.failed or 0) > (spec.backoff_limit or 0) or _restarted_too_often(job, active):
        return _failure("BackoffLimitExceeded", "Job has reached the specified backoff limit")
    deadline_at = deadline(job)
    if deadline_at is not None and deadline_at <= now:
        return _failure("DeadlineExceeded", "Job was active longer than specified deadline")
    succeeded = status.succeeded or 0
    failed = len(Indexes.parse_leniently(status.failed_indexes))
    if spec.max_failed_indexes is not None and failed > spec.max_failed_indexes:
        return _failure("MaxFailedIndexesExceeded", "Job has exceeded the specified maximal number of failed indexes")
    if failed and failed + succeeded >= (spec.completions or 0):
        return _failure("FailedIndexes", "Job has failed indexes")
    rule = _matched_success_rule(job)
    if rule is not None:
        return EndReason("SuccessCriteriaMet", "SuccessPolicy", f"Matched rules at index {rule}")
    # Without spec.completions, one success completes the Job, but running pods are allowed to finish.
    is_done = succeeded > 0 and not active if spec.completions is None else succeeded >= spec.completions
    if is_done:
        return EndReason("SuccessCriteriaMet", "CompletionsReached", "Reached expected number of succeeded pods")
    return None


def deadline(job: Job) -> datetime | None:
    if job.spec.active_deadline_seconds is None or job.status.start_time is None:
        return None
    return job.status.start_time + timedelta(seconds=min(job.spec.active_deadline_seconds, limits.SECONDS_MAX))


def with_reason(status: JobStatus, reason: EndReason, now: datetime) -> JobStatus:
    return with_condition(status, reason.target, "True", reason.reason, reason.message, now)


def finish(job: Job, status: JobStatus, reason: EndReason, now: datetime) -> tuple[JobStatus, PlannedEvent]:
    """Return the Job's final status and the corresponding event."""
    status = with_condition(status, _OUTCOMES[reason.target], "True", reason.reason, reason.message, now)
    if reason.target == "FailureTarget":
        return status, PlannedEvent(job, "Warning", reason.reason, reason.message)
    status = msgspec.structs.replace(status, completion_time=to_seconds(now))
    return status, PlannedEvent(job, "Normal", "Completed", "Job completed")


def with_condition(status: JobStatus, kind: str, value: str, reason: str, message: str, now: datetime) -> JobStatus:
    moment = to_seconds(now)
    new = JobCondition(
        type=kind, status=value, reason=reason, message=message, last_probe_time=moment, last_transition_time=moment
    )
    return msgspec.structs.replace(status, conditions=replace_condition(status.conditions, new))


def expire(job: Job, since: datetime | None, now: datetime) -> Plan:
    """Delete a finished Job and its pods once ttlSecondsAfterFinished has passed, counted from ``since``."""
    seconds = job.spec.ttl_seconds_after_finished
    if seconds is None or job.metadata.deletion_timestamp is not None:
        return NOTHING
    due = (since or now) + timedelta(seconds=seconds)
    return Plan((Remove(job, propagation="Foreground"),)) if due <= now else Plan(wake_at=due)


def _failure(reason: str, message: str) -> EndReason:
    return EndReason("FailureTarget", reason, message)


def _restarted_too_often(job: Job, active: Iterable[Pod]) -> bool:
    """Return whether container restarts have reached the backoff limit, under restartPolicy OnFailure."""
    if job.spec.template.spec.restart_policy != "OnFailure":
        return False
    restarts = sum(
        status.restart_count
        for pod in active
        for status in (*pod.status.init_container_statuses, *pod.status.container_statuses)
    )
    return restarts > 0 and restarts >= (job.spec.backoff_limit or 0)


def _matched_success_rule(job: Job) -> int | None:
    policy = job.spec.success_policy
    if policy is None:
        return None
    succeeded = Indexes.parse_leniently(job.status.completed_indexes)
    for number, rule in enumerate(policy.rules):
        if rule.succeeded_indexes is None:
            succeeded_count, required = len(succeeded), rule.succeeded_count or 0
        else:
            rule_indexes = Indexes.parse(rule.succeeded_indexes)
            succeeded_count = len(rule_indexes) + len(succeeded) - len(rule_indexes | succeeded)
            required = len(rule_indexes) if rule.succeeded_count is None else rule.succeeded_count
        if succeeded_count >= required:
            return number
    return None


def count_finished_pods(view: View, job: Job, pods: Sequence[Pod], now: datetime) -> tuple[Write, ...]:
    """Return the writes that count finished pods. They must be committed in a single transaction."""
    is_running = recorded_reason(job) is None and job.metadata.deletion_timestamp is None
    awaiting_retry = {pod.metadata.uid for pod in job_pods.awaiting_retry(job, pods).values()} if is_running else set()
    finished = [
        pod
        for pod in pods
        if is_tracked(pod) and job_pods.counts_as_finished(job, pod) and pod.metadata.uid not in awaiting_retry
    ]
    if not finished:
        return ()
    counted = _first_batch(view, finished)
    status = with_pod_counts(_status_with_finished(job, counted, now), pods)
    return (*(Update(released(pod)) for pod in counted), UpdateStatus(msgspec.structs.replace(job, status=status)))


def without_removed_indexes(job: Job) -> Job:
    """Return the Job without the completed indexes that are out of range after a scale-down."""
    if job.spec.completion_mode != "Indexed":
        return job
    done = Indexes.parse_leniently(job.status.completed_indexes).below(job.spec.completions or 0)
    status = msgspec.structs.replace(job.status, completed_indexes=str(done) or None, succeeded=len(done) or None)
    return msgspec.structs.replace(job, status=status)


def with_pod_counts(status: JobStatus, pods: Iterable[Pod]) -> JobStatus:
    """Return the status with the current active, ready and terminating counts."""
    pods = list(pods)
    active = [pod for pod in pods if is_active(pod)]
    return msgspec.structs.replace(
        status,
        active=len(active) or None,
        ready=sum(pod.is_ready for pod in active),
        terminating=sum(is_terminating(pod) for pod in pods),
    )


def is_terminating(pod: Pod) -> bool:
    return pod.metadata.deletion_timestamp is not None and not pod.has_finished


def _status_with_finished(job: Job, finished: Iterable[Pod], now: datetime) -> JobStatus:
    status, indexed = job.status, job.spec.completion_mode == "Indexed"
    succeeded, failed = status.succeeded or 0, status.failed or 0
    reason = settled = recorded_reason(job)
    completed: set[int] = set()
    newly_failed: set[int] = set()
    for pod in finished:
        index = index_of(pod)
        if indexed and (index is None or index >= (job.spec.completions or 0)):
            continue  # the Job has since been scaled down
        if pod.status.phase == "Succeeded":
            succeeded += 1
            completed.add(index or 0)
            continue
        policy_result = job_pods.apply_failure_policy(job, pod)
        failed += policy_result.action != "Ignore"
        if job_pods.fails_index(job, pod):
            newly_failed.add(index or 0)
        if policy_result.action == "FailJob":
            reason = reason or EndReason("FailureTarget", "PodFailurePolicy", policy_result.message)
    if reason is not None and settled is None:
        status = with_reason(status, reason, now)
    if indexed:
        done = Indexes.parse_leniently(status.completed_indexes) | Indexes.of(completed)
        succeeded = len(done)
        status = msgspec.structs.replace(status, completed_indexes=str(done) or None)
    if job.spec.backoff_limit_per_index is not None:
        lost = Indexes.parse_leniently(status.failed_indexes) | Indexes.of(newly_failed)
        status = msgspec.structs.replace(status, failed_indexes=str(lost))
    return msgspec.structs.replace(status, succeeded=succeeded or None, failed=failed or None)


def _first_batch(view: View, finished: list[Pod]) -> list[Pod]:
    size_bytes = 0
    for number, pod in enumerate(finished):
        stored = view.stored(*key_of(pod))
        size_bytes += len(stored.json) if stored is not None else 0
        if number and (number == _BATCH_PODS or size_bytes > _BATCH_BYTES):
            return finished[:number]
    return finished
