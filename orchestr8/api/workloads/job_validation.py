"""Validate Jobs and CronJobs. A Job's pod template is immutable, but its parallelism may change."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from orchestr8.api.fields import json_name
from orchestr8.api.machinery.selectors import from_object
from orchestr8.api.pods.pod import PodTemplateSpec
from orchestr8.api.pods.pod_validation import check_template
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_selector
from orchestr8.api.workloads import schedule
from orchestr8.api.workloads.indexes import Indexes
from orchestr8.api.workloads.jobs import (
    CONTROLLER_UID_LABEL,
    JOB_NAME_LABEL,
    OLD_LABELS,
    CronJob,
    Job,
    JobSpec,
    PodFailurePolicyOnExitCodesRequirement,
    PodFailurePolicyRule,
    SuccessPolicyRule,
)

MAX_PARALLEL_INDEXES = 100_000
_MANY_INDEXES = 100_000  # above this many completions, the list of failed indexes must be bounded
_MAX_FAILED_INDEXES = 10_000
_CRON_JOB_NAME_CHARS = 52  # a Job's name adds a dash and ten digits
_MANAGER_CHARS = 63
_IMMUTABLE_FIELDS = (
    "backoff_limit_per_index",
    "completion_mode",
    "managed_by",
    "pod_failure_policy",
    "selector",
    "success_policy",
)


def check_job(errors: FieldErrors, job: Job) -> None:
    spec = job.spec
    check_job_spec(errors, spec, "spec")
    causes_before = len(errors.causes)
    if spec.selector is None:
        errors.required("spec.selector")
    else:
        check_selector(errors, spec.selector, "spec.selector")
        if len(errors.causes) == causes_before:  # an invalid selector has already been reported
            _check_selected(errors, job)
    if spec.completion_mode == "Indexed" and spec.completions and spec.parallelism:
        hostname = f"{job.metadata.name}-{spec.completions - 1}"
        if job.metadata.name and (problem := syntax.label(hostname)):
            errors.invalid(
                "metadata.name", job.metadata.name, f"would produce the invalid pod host name {hostname}: {problem}"
            )


def check_job_update(errors: FieldErrors, old: Job, new: Job) -> None:
    old_spec, spec = old.spec, new.spec
    for attribute in _IMMUTABLE_FIELDS:
        if getattr(old_spec, attribute) != getattr(spec, attribute):
            errors.invalid(f"spec.{json_name(attribute)}", getattr(spec, attribute), "field is immutable")
    # An indexed Job can be resized by changing completions and parallelism together.
    elastic = spec.completion_mode == "Indexed" and spec.completions is not None and old_spec.completions is not None
    if old_spec.completions != spec.completions and not (elastic and spec.completions == spec.parallelism):
        errors.invalid("spec.completions", spec.completions, "field is immutable")
    waiting = bool(old_spec.suspend) and old.status.start_time is None
    if spec.template != (_with_placement_of(old_spec.template, spec.template) if waiting else old_spec.template):
        errors.invalid(
            "spec.template",
            "",
            "field is immutable; only while the Job is suspended and has not started may these fields change: "
            "labels, annotations, nodeSelector, affinity, tolerations and schedulingGates",
        )


def check_cron_job(errors: FieldErrors, cron_job: CronJob) -> None:
    spec = cron_job.spec
    if len(cron_job.metadata.name) > _CRON_JOB_NAME_CHARS:
        errors.invalid(
            "metadata.name", cron_job.metadata.name, f"must be no more than {_CRON_JOB_NAME_CHARS} characters"
        )
    if not spec.schedule:
        errors.required("spec.schedule")
    else:
        _check_parsed(errors, "spec.schedule", spec.schedule, schedule.parse)
    if spec.time_zone is not None:
        _check_parsed(errors, "spec.timeZone", spec.time_zone, schedule.zone)
    errors.at_least("spec.startingDeadlineSeconds", spec.starting_deadline_seconds, 0)
    errors.at_least("spec.successfulJobsHistoryLimit", spec.successful_jobs_history_limit, 0)
    errors.at_least("spec.failedJobsHistoryLimit", spec.failed_jobs_history_limit, 0)
    errors.one_of("spec.concurrencyPolicy", spec.concurrency_policy, ("Allow", "Forbid", "Replace"))
    path, template = "spec.jobTemplate", spec.job_template
    check_job_spec(errors, template.spec, f"{path}.spec")
    if template.spec.selector is not None:
        errors.invalid(
            f"{path}.spec.selector", template.spec.selector, "must not be set: a selector is generated for each Job"
        )
    if template.spec.manual_selector:
        errors.not_supported(f"{path}.spec.manualSelector", True, ("false",))


def check_job_spec(errors: FieldErrors, spec: JobSpec, path: str) -> None:
    """Check everything except the selector, which a CronJob's template does not have."""
    for name, value in (
        ("parallelism", spec.parallelism),
        ("completions", spec.completions),
        ("backoffLimit", spec.backoff_limit),
        ("backoffLimitPerIndex", spec.backoff_limit_per_index),
        ("maxFailedIndexes", spec.max_failed_indexes),
        ("ttlSecondsAfterFinished", spec.ttl_seconds_after_finished),
    ):
        errors.at_least(f"{path}.{name}", value, 0)
    errors.at_least(f"{path}.activeDeadlineSeconds", spec.active_deadline_seconds, 0)
    errors.one_of(f"{path}.completionMode", spec.completion_mode, ("Indexed", "NonIndexed"))
    if spec.managed_by is not None and (
        "/" not in spec.managed_by or len(spec.managed_by) > _MANAGER_CHARS or syntax.qualified_name(spec.managed_by)
    ):
        errors.invalid(
            f"{path}.managedBy",
            spec.managed_by,
            f"must be a domain-prefixed name such as example.com/name, of at most {_MANAGER_CHARS} characters",
        )
    _check_indexed(errors, spec, path)
    check_template(errors, spec.template, f"{path}.template")
    errors.one_of(f"{path}.template.spec.restartPolicy", spec.template.spec.restart_policy, ("Never", "OnFailure"))
    allowed = ("Failed", "TerminatingOrFailed") if spec.pod_failure_policy is None else ("Failed",)
    errors.one_of(f"{path}.podReplacementPolicy", spec.pod_replacement_policy, allowed)
    check_failure_policy(errors, spec, f"{path}.podFailurePolicy")
    check_success_policy(errors, spec, f"{path}.successPolicy")


def _check_indexed(errors: FieldErrors, spec: JobSpec, path: str) -> None:
    per_index = spec.backoff_limit_per_index is not None
    if spec.max_failed_indexes is not None and not per_index:
        errors.required(f"{path}.backoffLimitPerIndex", "when maxFailedIndexes is specified")
    if spec.completion_mode != "Indexed":
        if per_index:
            errors.invalid(
                f"{path}.backoffLimitPerIndex", spec.backoff_limit_per_index, "requires completionMode Indexed"
            )
        return
    if per_index and spec.template.spec.restart_policy != "Never":
        errors.invalid(
            f"{path}.template.spec.restartPolicy",
            spec.template.spec.restart_policy,
            'only "Never" is supported when backoffLimitPerIndex is specified',
        )
    if spec.completions is None:
        errors.required(f"{path}.completions", "when completionMode is Indexed")
        return
    max_parallelism = MAX_PARALLEL_INDEXES
    if per_index and spec.completions > _MANY_INDEXES:
        max_parallelism = _MAX_FAILED_INDEXES
        if spec.max_failed_indexes is None:
            errors.required(f"{path}.maxFailedIndexes", f"when completions are more than {_MANY_INDEXES}")
        elif spec.max_failed_indexes > _MAX_FAILED_INDEXES:
            _report_above_max(errors, f"{path}.maxFailedIndexes", spec.max_failed_indexes, _MAX_FAILED_INDEXES)
    if (spec.parallelism or 0) > max_parallelism:
        _report_above_max(errors, f"{path}.parallelism", spec.parallelism or 0, max_parallelism)
    if (spec.max_failed_indexes or 0) > spec.completions:
        _report_above_max(errors, f"{path}.maxFailedIndexes", spec.max_failed_indexes or 0, spec.completions)


def _check_selected(errors: FieldErrors, job: Job) -> None:
    labels = job.spec.template.metadata.labels
    selector = from_object(job.spec.selector)
    if job.spec.manual_selector:
        if not selector.requirements:
            errors.invalid("spec.selector", job.spec.selector, "empty selector is invalid: it would select every pod")
        elif not selector.matches(labels):
            errors.invalid("spec.template.metadata.labels", labels, "`selector` does not match template `labels`")
        return
    generated = {JOB_NAME_LABEL: job.metadata.name, CONTROLLER_UID_LABEL: job.metadata.uid}
    generated |= {OLD_LABELS[name]: value for name, value in generated.items()}
    for name, value in generated.items():
        if labels.get(name) != value:
            errors.invalid(
                f"spec.template.metadata.labels.{name}",
                labels.get(name),
                f"must be {value!r}: omit it to have it generated",
            )
    if not selector.matches(generated):
        errors.invalid(
            "spec.selector", job.spec.selector, "`selector` not auto-generated: omit it, or set manualSelector"
        )


def _with_placement_of(old: PodTemplateSpec, new: PodTemplateSpec) -> PodTemplateSpec:
    """Return ``old`` with the fields that are mutable before the Job starts taken from ``new``."""
    metadata = msgspec.structs.replace(old.metadata, labels=new.metadata.labels, annotations=new.metadata.annotations)
    spec = msgspec.structs.replace(
        old.spec,
        node_selector=new.spec.node_selector,
        affinity=new.spec.affinity,
        tolerations=new.spec.tolerations,
        scheduling_gates=new.spec.scheduling_gates,
    )
    return msgspec.structs.replace(old, metadata=metadata, spec=spec)


def _check_parsed(errors: FieldErrors, path: str, text: str, parse: Callable[[str], object]) -> None:
    try:
        parse(text)
    except ValueError as error:
        errors.invalid(path, text, str(error))


def _report_above_max(errors: FieldErrors, path: str, value: int, maximum: int) -> None:
    errors.invalid(path, value, f"must be less than or equal to {maximum}")


_MAX_RULES = 20
_MAX_EXIT_CODES = 255
_MAX_INDEXES_CHARS = 64 * 1024


def check_failure_policy(errors: FieldErrors, spec: JobSpec, path: str) -> None:
    policy = spec.pod_failure_policy
    if policy is None:
        return
    if spec.template.spec.restart_policy != "Never":
        errors.invalid(
            f"{path.rpartition('.')[0]}.template.spec.restartPolicy",
            spec.template.spec.restart_policy,
            'only "Never" is supported when podFailurePolicy is specified',
        )
    _check_count(errors, f"{path}.rules", len(policy.rules), _MAX_RULES)
    containers = {each.name for each in (*spec.template.spec.containers, *spec.template.spec.init_containers)}
    for index, rule in enumerate(policy.rules):
        item_path = f"{path}.rules[{index}]"
        errors.one_of(f"{item_path}.action", rule.action, ("Count", "FailIndex", "FailJob", "Ignore"), optional=False)
        if rule.action == "FailIndex" and spec.backoff_limit_per_index is None:
            errors.invalid(f"{item_path}.action", rule.action, "requires the backoffLimitPerIndex to be set")
        _check_match(errors, rule, containers, item_path)


def check_success_policy(errors: FieldErrors, spec: JobSpec, path: str) -> None:
    policy = spec.success_policy
    if policy is None:
        return
    if spec.completion_mode != "Indexed":
        errors.invalid(path, policy, "requires completionMode Indexed")
        return
    if not policy.rules:
        errors.required(f"{path}.rules", "at least one rule is required")
    _check_count(errors, f"{path}.rules", len(policy.rules), _MAX_RULES)
    for index, rule in enumerate(policy.rules):
        _check_success_rule(errors, rule, spec.completions or 0, f"{path}.rules[{index}]")


def _check_match(errors: FieldErrors, rule: PodFailurePolicyRule, containers: set[str], path: str) -> None:
    if rule.on_exit_codes is not None and rule.on_pod_conditions:
        errors.invalid(path, rule, "specifying both onExitCodes and onPodConditions is not supported")
    if rule.on_exit_codes is not None:
        _check_exit_codes(errors, rule.on_exit_codes, containers, f"{path}.onExitCodes")
    elif not rule.on_pod_conditions:
        errors.invalid(path, rule, "specifying one of onExitCodes and onPodConditions is required")
    _check_count(errors, f"{path}.onPodConditions", len(rule.on_pod_conditions), _MAX_RULES)
    for index, pattern in enumerate(rule.on_pod_conditions):
        item_path = f"{path}.onPodConditions[{index}]"
        if problem := syntax.qualified_name(pattern.type):
            errors.invalid(f"{item_path}.type", pattern.type, problem)
        errors.one_of(f"{item_path}.status", pattern.status, ("False", "True", "Unknown"), optional=False)


def _check_exit_codes(
    errors: FieldErrors, exit_codes: PodFailurePolicyOnExitCodesRequirement, containers: set[str], path: str
) -> None:
    errors.one_of(f"{path}.operator", exit_codes.operator, ("In", "NotIn"), optional=False)
    if exit_codes.container_name is not None and exit_codes.container_name not in containers:
        errors.invalid(
            f"{path}.containerName", exit_codes.container_name, "must be one of the container or initContainer names"
        )
    if not exit_codes.values:
        errors.invalid(f"{path}.values", list(exit_codes.values), "at least one value is required")
    _check_count(errors, f"{path}.values", len(exit_codes.values), _MAX_EXIT_CODES)
    if list(exit_codes.values) != sorted(set(exit_codes.values)):
        errors.invalid(f"{path}.values", list(exit_codes.values), "must be in ascending order, without duplicates")
    if exit_codes.operator == "In" and 0 in exit_codes.values:
        errors.invalid(f"{path}.values[{exit_codes.values.index(0)}]", 0, "must not be 0 for the In operator")


def _check_success_rule(errors: FieldErrors, rule: SuccessPolicyRule, completions: int, path: str) -> None:
    if rule.succeeded_count is None and rule.succeeded_indexes is None:
        errors.required(path, "at least one of succeededCount or succeededIndexes must be specified")
    index_count = completions
    if rule.succeeded_indexes is not None:
        field_path, text = f"{path}.succeededIndexes", rule.succeeded_indexes
        if len(text) > _MAX_INDEXES_CHARS:
            errors.too_long(field_path, _MAX_INDEXES_CHARS)
            return
        try:
            indexes = Indexes.parse(text)
        except ValueError as error:
            errors.invalid(field_path, text, str(error))
            return
        index_count = len(indexes)
        if not index_count or indexes != indexes.below(completions):
            errors.invalid(field_path, text, f"must contain only indexes less than completions ({completions})")
    errors.at_least(f"{path}.succeededCount", rule.succeeded_count, 0)
    if (rule.succeeded_count or 0) > index_count:
        errors.invalid(f"{path}.succeededCount", rule.succeeded_count, f"must be less than or equal to {index_count}")


def _check_count(errors: FieldErrors, path: str, number: int, maximum: int) -> None:
    if number > maximum:
        errors.invalid(path, number, f"must have at most {maximum} items")
