"""Defaults, table columns and Kind definitions for Job and CronJob.

Source: Kubernetes, "Jobs" (Pod selector, Job termination and cleanup).
"""

from __future__ import annotations

import datetime as dt

from orchestr8.api.fields import change, fill
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.columns import AGE, NAME, NONE, TEMPLATE, Cell, Column, age, duration, template_cells
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import LabelSelector, with_metadata
from orchestr8.api.pods.defaults import default_template
from orchestr8.api.workloads.job_validation import check_cron_job, check_job, check_job_update
from orchestr8.api.workloads.jobs import (
    CONTROLLER_UID_LABEL,
    JOB_NAME_LABEL,
    OLD_LABELS,
    CronJob,
    Job,
    JobSpec,
    PodFailurePolicy,
)

_NO_LIMIT = 2**31 - 1


def default_job(job: Job) -> Job:
    """Apply a Job's defaults. Its selector is generated as soon as it has a UID."""
    spec = change(job.spec, template=default_template(job.spec.template))
    if job.metadata.uid and not spec.manual_selector:
        spec = _select_pods(job, spec)
    if spec.completions is None and spec.parallelism is None:
        spec = fill(spec, completions=1)
    spec = fill(
        spec,
        parallelism=1,
        backoff_limit=6 if spec.backoff_limit_per_index is None else _NO_LIMIT,
        completion_mode="NonIndexed",
        suspend=False,
        manual_selector=False,
        pod_replacement_policy="TerminatingOrFailed" if spec.pod_failure_policy is None else "Failed",
    )
    spec = change(spec, pod_failure_policy=_default_failure_policy(spec.pod_failure_policy))
    if not job.metadata.labels and spec.template.metadata.labels:
        job = with_metadata(job, labels=spec.template.metadata.labels)
    return change(job, spec=spec)


def default_cron_job(cron_job: CronJob) -> CronJob:
    """Apply a CronJob's defaults. Job defaults are applied when each Job is created."""
    spec = fill(
        cron_job.spec,
        concurrency_policy="Allow",
        suspend=False,
        successful_jobs_history_limit=3,
        failed_jobs_history_limit=1,
    )
    job = spec.job_template.spec
    job = change(
        job, template=default_template(job.template), pod_failure_policy=_default_failure_policy(job.pod_failure_policy)
    )
    return change(cron_job, spec=change(spec, job_template=change(spec.job_template, spec=job)))


def _select_pods(job: Job, spec: JobSpec) -> JobSpec:
    """Add labels and a selector based on the Job's UID, which is unique."""
    values = {JOB_NAME_LABEL: job.metadata.name, CONTROLLER_UID_LABEL: job.metadata.uid}
    own = {name: value for new, value in values.items() for name in (new, OLD_LABELS[new])}
    labels = spec.template.metadata.labels
    if not own.keys() <= labels.keys():
        metadata = change(spec.template.metadata, labels={**own, **labels})
        spec = change(spec, template=change(spec.template, metadata=metadata))
    if spec.selector in (None, LabelSelector()):
        spec = change(spec, selector=LabelSelector(match_labels={CONTROLLER_UID_LABEL: job.metadata.uid}))
    return spec


def _default_failure_policy(policy: PodFailurePolicy | None) -> PodFailurePolicy | None:
    if policy is None:
        return None
    rules = tuple(
        change(rule, on_pod_conditions=tuple(fill(each, status="True") for each in rule.on_pod_conditions))
        for rule in policy.rules
    )
    return change(policy, rules=rules)


_STATES = ("Complete", "Failed", "Terminating", "Suspended", "FailureTarget", "SuccessCriteriaMet")


def job_state(job: Job) -> str:
    """Return the Job's most significant condition, or Running if it has none."""
    true = {each.type for each in job.status.conditions if each.status == "True"}
    if job.metadata.deletion_timestamp is not None:
        true.add("Terminating")
    return next((state for state in _STATES if state in true), "Running")


def _job_row(job: Job, now: dt.datetime) -> list[Cell]:
    completions = str(job.spec.completions)
    if job.spec.completions is None:
        parallelism = job.spec.parallelism or 0
        completions = f"1 of {parallelism}" if parallelism > 1 else "1"
    return [
        job.metadata.name,
        job_state(job),
        f"{job.status.succeeded or 0}/{completions}",
        _job_duration(job, now),
        age(job.metadata.creation_timestamp, now),
        *template_cells(job.spec.template),
        selectors.format_object(job.spec.selector) or NONE,
    ]


def _job_duration(job: Job, now: dt.datetime) -> str:
    status = job.status
    if status.start_time is None:
        return ""
    failed = next((each.last_transition_time for each in status.conditions if each.type == "Failed"), None)
    return duration(((status.completion_time or failed or now) - status.start_time).total_seconds())


def _cron_job_row(cron_job: CronJob, now: dt.datetime) -> list[Cell]:
    spec, last = cron_job.spec, cron_job.status.last_schedule_time
    job = spec.job_template.spec
    return [
        cron_job.metadata.name,
        spec.schedule,
        spec.time_zone or NONE,
        "True" if spec.suspend else "False",
        len(cron_job.status.active),
        age(last, now) if last is not None else NONE,
        age(cron_job.metadata.creation_timestamp, now),
        *template_cells(job.template),
        selectors.format_object(job.selector) or NONE,
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=Job,
        categories=("all",),
        subresources=(STATUS,),
        generation=True,
        selectable_fields={"status.successful": lambda job: str(job.status.succeeded or 0)},
        defaults=default_job,
        validate=check_job,
        validate_update=check_job_update,
        columns=(
            NAME,
            Column("Status", "Running, Suspended, Complete, Failed or a transitional state."),
            Column("Completions", "Number of succeeded pods out of the required completions."),
            Column("Duration", "How long the Job ran, or has been running."),
            AGE,
            *TEMPLATE,
        ),
        row=_job_row,
    ),
    Kind(
        cls=CronJob,
        short_names=("cj",),
        categories=("all",),
        subresources=(STATUS,),
        generation=True,
        defaults=default_cron_job,
        validate=check_cron_job,
        columns=(
            NAME,
            Column("Schedule", "Schedule on which Jobs are created."),
            Column("Timezone", "Time zone of the schedule."),
            Column("Suspend", "Whether the creation of Jobs is suspended."),
            Column("Active", "Number of unfinished Jobs.", type="integer"),
            Column("Last Schedule", "Time since the last Job was due."),
            AGE,
            *TEMPLATE,
        ),
        row=_cron_job_row,
    ),
)
