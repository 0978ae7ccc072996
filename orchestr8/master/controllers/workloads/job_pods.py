"""Build the pods of a Job, read their metadata, and apply the failure policy and retry backoff. Pure.

A pod carries its index, that index's earlier failures, and a finalizer. The finalizer keeps a finished pod until its
Job has counted it, even if a user deletes the pod.

Source: Kubernetes, "Jobs" (Completion mode, Job tracking with finalizers, Pod backoff failure policy, Backoff limit per
index, Pod failure policy).
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta

import msgspec

from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta, annotation_number, owner_reference, with_metadata, without_finalizer
from orchestr8.api.pods.pod import Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod
from orchestr8.api.workloads.jobs import Job, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule
from orchestr8.util.clock import past_time
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import Backoff

TRACKING = "batch.kubernetes.io/job-tracking"
INDEX = "batch.kubernetes.io/job-completion-index"  # a label and an annotation
_FAILURES = "batch.kubernetes.io/job-index-failure-count"
_IGNORED = "batch.kubernetes.io/job-index-ignored-failure-count"
_NAME_CHARS = 58  # with its suffix, a generated name fits the 63 characters of a DNS label
_BACKOFF = Backoff(10, 360)


class IndexFailures(msgspec.Struct, frozen=True):
    """The failure counts of one index. ``ignored`` counts the failures that the policy does not count."""

    counted: int = 0
    ignored: int = 0

    @property
    def total(self) -> int:
        return self.counted + self.ignored


def is_tracked(pod: Pod) -> bool:
    return TRACKING in pod.metadata.finalizers


def tracked(pod: Pod) -> Pod:
    return with_metadata(pod, finalizers=(*released(pod).metadata.finalizers, TRACKING))


def released(pod: Pod) -> Pod:
    return without_finalizer(pod, TRACKING)


def index_of(pod: Pod) -> int | None:
    return annotation_number(pod, INDEX)


def failures_before(pod: Pod) -> IndexFailures:
    """Return how often the pod's index had failed before this pod."""
    return IndexFailures(annotation_number(pod, _FAILURES) or 0, annotation_number(pod, _IGNORED) or 0)


def ended_at(pod: Pod, now: datetime) -> datetime:
    """Return when the pod's last container exited, or the pod's creation time if that is missing or in the future."""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    ends = [each.state.terminated.finished_at for each in statuses if each.state and each.state.terminated]
    ended = max((end for end in ends if end is not None), default=None)
    if ended is None or ended > now:
        ended = pod.metadata.creation_timestamp
    return past_time(ended, now)


def new_pods(job: Job, indexes: Iterable[tuple[int | None, IndexFailures]], names: NameGenerator) -> list[Pod]:
    """Return one pod for each (index, earlier failures). Pods without an index differ only by name."""
    template = job.spec.template
    metadata = ObjectMeta(
        namespace=job.metadata.namespace,
        labels=template.metadata.labels,
        annotations=template.metadata.annotations,
        finalizers=template.metadata.finalizers,
        owner_references=(owner_reference(job),),
    )
    spec = template.spec
    if job.spec.completion_mode == "Indexed":
        spec = msgspec.structs.replace(
            spec,
            containers=tuple(_with_index_variable(each) for each in spec.containers),
            init_containers=tuple(_with_index_variable(each) for each in spec.init_containers),
        )
    pod = tracked(apply_defaults(Pod(metadata=metadata, spec=spec)))
    return [_with_identity(job, pod, index, failures, names) for index, failures in indexes]


def _with_identity(job: Job, pod: Pod, index: int | None, failures: IndexFailures, names: NameGenerator) -> Pod:
    tail = "-" if index is None else f"-{index}-"
    prefix = job.metadata.name[: _NAME_CHARS - len(tail)] + tail
    named = with_metadata(pod, generate_name=prefix, name=prefix + names.suffix())
    if index is None:
        return named
    annotations = {**pod.metadata.annotations, INDEX: str(index)}
    if job.spec.backoff_limit_per_index is not None:
        annotations |= {_FAILURES: str(failures.counted), _IGNORED: str(failures.ignored)}
    named = with_metadata(named, labels={**pod.metadata.labels, INDEX: str(index)}, annotations=annotations)
    return msgspec.structs.replace(
        named, spec=msgspec.structs.replace(pod.spec, hostname=f"{job.metadata.name}-{index}")
    )


def _with_index_variable(container: Container) -> Container:
    if any(variable.name == "JOB_COMPLETION_INDEX" for variable in container.env):
        return container
    source = EnvVarSource(field_ref=ObjectFieldSelector(field_path=f"metadata.labels['{INDEX}']"))
    index = EnvVar(name="JOB_COMPLETION_INDEX", value_from=source)
    return msgspec.structs.replace(container, env=(*container.env, index))


class FailurePolicyResult(msgspec.Struct, frozen=True):
    """The action for a failed pod: FailJob, FailIndex, Ignore or Count. ``message`` describes the matching rule."""

    action: str = "Count"
    message: str = ""


def counts_as_finished(job: Job, pod: Pod) -> bool:
    """Return whether the pod has finished, or is terminating and can be replaced without waiting for it to exit."""
    if pod.has_finished:
        return True
    if pod.metadata.deletion_timestamp is None:
        return False
    # With no grace period there is nothing to wait for: the pod never ran, or its node is gone.
    return job.spec.pod_replacement_policy != "Failed" or not pod.metadata.deletion_grace_period_seconds


def apply_failure_policy(job: Job, pod: Pod) -> FailurePolicyResult:
    """Apply the Job's podFailurePolicy to a failed pod."""
    policy = job.spec.pod_failure_policy
    name = f"{pod.metadata.namespace}/{pod.metadata.name}"
    for number, rule in enumerate(policy.rules if policy is not None else ()):
        matched = _describe_match(rule, pod, name)
        if matched:
            return FailurePolicyResult(rule.action, f"{matched} matching {rule.action} rule at index {number}")
    return FailurePolicyResult()


def failures_after(job: Job, pod: Pod) -> IndexFailures:
    """Return the failure counts of a failed pod's index, including this failure."""
    before = failures_before(pod)
    if apply_failure_policy(job, pod).action == "Ignore":
        return IndexFailures(before.counted, before.ignored + 1)
    return IndexFailures(before.counted + 1, before.ignored)


def fails_index(job: Job, pod: Pod) -> bool:
    """Return whether this failure marks the index as failed, so that it is not retried."""
    limit = job.spec.backoff_limit_per_index
    return limit is not None and (
        apply_failure_policy(job, pod).action == "FailIndex" or failures_after(job, pod).counted > limit
    )


def awaiting_retry(job: Job, pods: Iterable[Pod]) -> dict[int, Pod]:
    """Return the latest failed pod of each index that will be retried.

    That pod carries the index's failure count, so it is kept, uncounted, until its replacement exists.
    """
    newest: dict[int, Pod] = {}
    for pod in pods if job.spec.backoff_limit_per_index is not None else ():
        index = index_of(pod)
        if index is not None and index < (job.spec.completions or 0):
            known = newest.get(index)
            if known is None or failures_before(pod).total > failures_before(known).total:
                newest[index] = pod
    return {
        index: pod
        for index, pod in newest.items()
        if pod.status.phase != "Succeeded" and counts_as_finished(job, pod) and not fails_index(job, pod)
    }


def retry_at(pods: Iterable[Pod], now: datetime) -> datetime | None:
    """Return when the next pod may be created: the delay doubles with each failure since the last success."""
    ended = [(ended_at(pod, now), pod.status.phase) for pod in pods if pod.has_finished]
    success = max((at for at, phase in ended if phase == "Succeeded"), default=None)
    failed = [at for at, phase in ended if phase == "Failed" and (success is None or at > success)]
    return max(failed) + retry_delay(len(failed)) if failed else None


def retry_delay(failures: int) -> timedelta:
    return timedelta(seconds=_BACKOFF.after(failures))


def _describe_match(rule: PodFailurePolicyRule, pod: Pod, name: str) -> str:
    """Return a description of what the rule matches in the pod, or ""."""
    if rule.on_exit_codes is not None:
        for status in (*pod.status.container_statuses, *pod.status.init_container_statuses):
            end = status.state.terminated if status.state is not None else None
            if end is not None and _matches_exit_code(rule.on_exit_codes, status.name, end.exit_code):
                return f"Container {status.name} for pod {name} failed with exit code {end.exit_code}"
        return ""
    patterns = {(pattern.type, pattern.status) for pattern in rule.on_pod_conditions}
    condition_type = next((each.type for each in pod.status.conditions if (each.type, each.status) in patterns), None)
    return f"Pod {name} has condition {condition_type}" if condition_type is not None else ""


def _matches_exit_code(requirement: PodFailurePolicyOnExitCodesRequirement, container: str, exit_code: int) -> bool:
    if exit_code == 0 or requirement.container_name not in (None, container):
        return False
    return (exit_code in requirement.values) == (requirement.operator == "In")
