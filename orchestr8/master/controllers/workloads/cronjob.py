"""Create and delete the Jobs of a CronJob. Pure.

Each Job is named after its scheduled minute and is created in the transaction that records that time in the status, so
a leader change never duplicates a run. If runs were missed, only the most recent one is started, and only within
startingDeadlineSeconds. Source: Kubernetes, "CronJob".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from itertools import islice

import msgspec

from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.meta import ObjectMeta, object_reference, owner_reference
from orchestr8.api.validation.metadata import template_problem
from orchestr8.api.workloads import schedule
from orchestr8.api.workloads.jobs import CronJob, CronJobStatus, Job
from orchestr8.limits import SECONDS_MAX
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.workloads import job_status, workload_pods
from orchestr8.master.policy.namespace_limits.quota_enforcement import limit_violation
from orchestr8.master.state.object_state import is_controlled_by
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, UpdateStatus, Write
from orchestr8.store.view import Change, View
from orchestr8.util.clock import is_future, past_time

_SCHEDULED = "batch.kubernetes.io/cronjob-scheduled-timestamp"
_MANY_MISSED = 100
_REJECTED_RETRY_SECONDS = 10  # delay before retrying a Job that admission rejected
_TOO_MANY = (
    "too many missed start times; only the most recent one is started. Set or decrease "
    ".spec.startingDeadlineSeconds or check clock skew"
)


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one CronJob."""
    cron_job = view.get(CronJob, key.namespace, key.name)
    if cron_job is None or cron_job.metadata.deletion_timestamp is not None:
        return NOTHING
    owned = view.owned_by(cron_job.metadata)
    jobs = [job for job in owned if isinstance(job, Job) and is_controlled_by(job, cron_job.metadata.uid)]
    return _Reconciler(view, cron_job, jobs, now.wall).plan()


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield the key of a changed CronJob, or of the CronJob that owns a changed Job."""
    return workload_pods.affected(change, "CronJob", lambda orphan: ())


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for stored in view.stored_list("CronJob"))


class _Reconciler:
    """One reconcile of a CronJob, which accumulates writes and events."""

    def __init__(self, view: View, cron_job: CronJob, jobs: list[Job], now: datetime) -> None:
        self._view = view
        self._cron_job = cron_job
        self._now = now
        self._finished = [job for job in jobs if job_status.finished_condition(job) is not None]
        # Jobs that a user created manually from the template do not count as runs.
        self._running = [
            job for job in jobs if job_status.finished_condition(job) is None and _SCHEDULED in job.metadata.annotations
        ]
        self._last_run = cron_job.status.last_schedule_time
        self._writes: list[Write] = []
        self._events: list[PlannedEvent] = []

    def plan(self) -> Plan:
        self._record_finished_jobs()
        self._prune_history()
        wake_at = None if self._cron_job.spec.suspend else self._run_due_job()
        # The loop skips the write if the status is unchanged.
        changed = UpdateStatus(msgspec.structs.replace(self._cron_job, status=self._status()))
        return Plan((*self._writes, changed), tuple(self._events), wake_at)

    def _record_finished_jobs(self) -> None:
        finished = {job.metadata.uid: job_status.finished_condition(job) for job in self._finished}
        running = {job.metadata.uid for job in self._running}
        for reference in self._cron_job.status.active:
            outcome = finished.get(reference.uid or "")
            if outcome is not None:
                self._record_event("SawCompletedJob", f"Saw completed job: {reference.name}, condition: {outcome.type}")
            elif reference.uid not in running:
                self._record_event("MissingJob", f"Active job went missing: {reference.name}")

    def _prune_history(self) -> None:
        """Delete finished Jobs beyond the history limits, oldest first."""
        spec = self._cron_job.spec
        for kind, limit in (
            ("Complete", spec.successful_jobs_history_limit),
            ("Failed", spec.failed_jobs_history_limit),
        ):
            finished = [job for job in self._finished if has_condition(job, kind)]
            finished.sort(key=lambda job: (past_time(job.status.start_time or self._now, self._now), job.metadata.name))
            for job in finished[: max(0, len(finished) - limit)] if limit is not None else ():
                self._remove(job)

    def _run_due_job(self) -> datetime | None:
        """Create the Job that is due, and return the time of the next run."""
        spec = self._cron_job.spec
        try:
            times, zone = schedule.parse(spec.schedule), schedule.zone(spec.time_zone)
        except ValueError as error:  # hosts can have different time zone databases
            self._warn("InvalidSchedule", str(error))
            return None
        since = self._last_run or self._cron_job.metadata.creation_timestamp or self._now
        if is_future(since, self._now):  # the clock was set back, so earlier runs may have been made already
            since = self._now - timedelta(minutes=1)
        if spec.starting_deadline_seconds is not None:
            since = max(since, self._now - timedelta(seconds=min(spec.starting_deadline_seconds, SECONDS_MAX)))
        due = times.latest(since, self._now, zone)
        if due is not None and self._may_run():
            if len(list(islice(times.runs(since, self._now, zone), _MANY_MISSED + 1))) > _MANY_MISSED:
                self._warn("TooManyMissedTimes", _TOO_MANY)
            if not self._create_job(due, due.astimezone(zone)):
                return self._now + timedelta(seconds=_REJECTED_RETRY_SECONDS)
        return times.after(max(since, self._now), zone)

    def _may_run(self) -> bool:
        if not self._running or self._cron_job.spec.concurrency_policy == "Allow":
            return True
        if self._cron_job.spec.concurrency_policy == "Replace":
            for job in self._running:
                self._remove(job)
            self._running = []
            return True
        self._record_event(
            "JobAlreadyActive", "Not starting job because prior execution is running and concurrency policy is Forbid"
        )
        return False

    def _create_job(self, due: datetime, local: datetime) -> bool:
        """Create the Job for one run. Return False if it was rejected and the run is still due."""
        meta, template = self._cron_job.metadata, self._cron_job.spec.job_template
        name = f"{meta.name}-{int(due.timestamp()) // 60}"
        if self._view.get(Job, meta.namespace, name) is not None:
            self._last_run = due
            self._warn("FailedCreate", f"Error creating job: {name} already exists")
            return True
        metadata = ObjectMeta(
            name=name,
            namespace=meta.namespace,
            labels=template.metadata.labels,
            annotations={**template.metadata.annotations, _SCHEDULED: local.isoformat()},
            owner_references=(owner_reference(self._cron_job),),
        )
        job = Job(metadata=metadata, spec=template.spec)
        if rejection := template_problem(metadata) or limit_violation(self._view, job):
            self._warn("FailedCreate", f"Error creating job: {rejection}")
            return False
        self._last_run = due
        self._writes.append(Create(job))
        self._record_event("SuccessfulCreate", f"Created job {name}")
        return True

    def _status(self) -> CronJobStatus:
        successes = (job.status.completion_time for job in self._finished)
        active = (msgspec.structs.replace(object_reference(job), resource_version=None) for job in self._running)
        return CronJobStatus(
            active=tuple(active),
            last_schedule_time=self._last_run,
            last_successful_time=max(
                filter(None, (self._cron_job.status.last_successful_time, *successes)),
                key=lambda at: past_time(at, self._now),
                default=None,
            ),
        )

    def _remove(self, job: Job) -> None:
        if job.metadata.deletion_timestamp is None:
            self._writes.append(Remove(job))
            self._record_event("SuccessfulDelete", f"Deleted job {job.metadata.name}")

    def _record_event(self, reason: str, message: str) -> None:
        self._events.append(PlannedEvent(self._cron_job, "Normal", reason, message))

    def _warn(self, reason: str, message: str) -> None:
        self._events.append(PlannedEvent(self._cron_job, "Warning", reason, message))
