"""Job and CronJob. Source: the Kubernetes API reference, "Workload Resources"."""

from __future__ import annotations

from typing import Annotated, Any

from orchestr8.api.fields import ApiStruct, Int32, Int64, Time, about, always, empty
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta, ObjectReference
from orchestr8.api.pods.pod import PodTemplateSpec

JOB_NAME_LABEL = "batch.kubernetes.io/job-name"
CONTROLLER_UID_LABEL = "batch.kubernetes.io/controller-uid"
OLD_LABELS = {JOB_NAME_LABEL: "job-name", CONTROLLER_UID_LABEL: "controller-uid"}  # legacy unprefixed names


class PodFailurePolicyOnExitCodesRequirement(ApiStruct, frozen=True, kw_only=True):
    """PodFailurePolicyOnExitCodesRequirement matches failed containers by exit code. Exit code 0 never matches."""

    container_name: Annotated[
        str | None, about("Container to check. Defaults to all containers of the pod.", zero_matters=True)
    ] = None
    operator: Annotated[str, about("In matches the listed exit codes, and NotIn matches all others.")] = always("")
    values: Annotated[tuple[Int32, ...], about("Exit codes, in ascending order.", list_type="set")] = always(())


class PodFailurePolicyOnPodConditionsPattern(ApiStruct, frozen=True, kw_only=True):
    """A PodFailurePolicyOnPodConditionsPattern matches failed pods that have a certain condition."""

    status: Annotated[str, about("Status of the condition. Defaults to True.")] = always("")
    type: Annotated[str, about("Type of the condition.")] = always("")


class PodFailurePolicyRule(ApiStruct, frozen=True, kw_only=True):
    """A PodFailurePolicyRule describes how to handle a failed pod with certain exit codes or conditions."""

    action: Annotated[
        str, about("FailJob, FailIndex, Ignore (do not count the failure) or Count (handle it as usual).")
    ] = always("")
    on_exit_codes: Annotated[PodFailurePolicyOnExitCodesRequirement | None, about("Matches pods by exit code.")] = None
    on_pod_conditions: Annotated[
        tuple[PodFailurePolicyOnPodConditionsPattern, ...], about("Matches pods with any of these conditions.")
    ] = ()


class PodFailurePolicy(ApiStruct, frozen=True, kw_only=True):
    """PodFailurePolicy describes how the failure of a pod affects its Job. The first matching rule applies."""

    rules: Annotated[tuple[PodFailurePolicyRule, ...], about("Rules, evaluated in order.")] = always(())


class SuccessPolicyRule(ApiStruct, frozen=True, kw_only=True):
    """A SuccessPolicyRule specifies which indexes, or how many of them, must succeed."""

    succeeded_count: Annotated[
        Int32 | None, about("Number of indexes that must succeed, among succeededIndexes if set.", zero_matters=True)
    ] = None
    succeeded_indexes: Annotated[
        str | None, about("Indexes such as 0,2-4. All must succeed unless succeededCount is set.", zero_matters=True)
    ] = None


class SuccessPolicy(ApiStruct, frozen=True, kw_only=True):
    """SuccessPolicy lets an indexed Job succeed before all its indexes have, as soon as one rule is met."""

    rules: Annotated[tuple[SuccessPolicyRule, ...], about("Rules, evaluated in order.")] = always(())


class JobSpec(ApiStruct, frozen=True, kw_only=True):
    """JobSpec describes the pods of a Job, how many must succeed, how many run at once and its retry limits."""

    active_deadline_seconds: Annotated[
        Int64 | None, about("Seconds after which the Job fails and its pods are terminated.", zero_matters=True)
    ] = None
    backoff_limit: Annotated[
        Int32 | None, about("Number of retries before the Job fails. Defaults to 6.", zero_matters=True)
    ] = None
    backoff_limit_per_index: Annotated[Int32 | None, about("Number of retries for each index.", zero_matters=True)] = (
        None
    )
    completion_mode: Annotated[
        str | None,
        about(
            "NonIndexed counts any successful pod. Indexed requires one success for each index, starting at 0.",
            zero_matters=True,
        ),
    ] = None
    completions: Annotated[
        Int32 | None,
        about(
            "Number of pods that must succeed. If unset, one success completes the Job once all pods have stopped.",
            zero_matters=True,
        ),
    ] = None
    managed_by: Annotated[
        str | None,
        about("Name of the controller that manages the Job. Defaults to the built-in controller.", zero_matters=True),
    ] = None
    manual_selector: Annotated[
        bool | None,
        about("Whether you provide a unique selector and labels instead of having them generated.", zero_matters=True),
    ] = None
    max_failed_indexes: Annotated[
        Int32 | None, about("Number of indexes that may fail before the whole Job fails.", zero_matters=True)
    ] = None
    parallelism: Annotated[
        Int32 | None, about("Maximum number of concurrent pods. Defaults to 1.", zero_matters=True)
    ] = None
    pod_failure_policy: Annotated[PodFailurePolicy | None, about("How failed pods affect the Job.")] = None
    pod_replacement_policy: Annotated[
        str | None,
        about(
            "When to replace a terminating pod: TerminatingOrFailed (immediately) or Failed (once it has stopped).",
            zero_matters=True,
        ),
    ] = None
    scheduling: Annotated[dict[str, Any] | None, about("How the pods are scheduled as a group.")] = None
    selector: Annotated[LabelSelector | None, about("Selects the Job's pods. Usually generated.")] = None
    success_policy: Annotated[SuccessPolicy | None, about("When an indexed Job succeeds early.")] = None
    suspend: Annotated[bool | None, about("Whether the Job is suspended and runs no pods.", zero_matters=True)] = None
    template: Annotated[PodTemplateSpec, about("Template of the pods to create.")] = empty(PodTemplateSpec)
    ttl_seconds_after_finished: Annotated[
        Int32 | None, about("Seconds after which a finished Job is deleted. If unset, it is kept.", zero_matters=True)
    ] = None


class JobCondition(ApiStruct, frozen=True, kw_only=True):
    """JobCondition is one aspect of a Job: Complete, Failed, Suspended, SuccessCriteriaMet or FailureTarget."""

    last_probe_time: Annotated[Time | None, about("Time of the last check.")] = None
    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    type: Annotated[str, about("Type of the condition.")] = always("")


class UncountedTerminatedPods(ApiStruct, frozen=True, kw_only=True):
    """UncountedTerminatedPods lists finished pods that are not counted yet. orchestr8 always leaves it empty."""

    failed: Annotated[tuple[str, ...], about("UIDs of failed pods.", list_type="set")] = ()
    succeeded: Annotated[tuple[str, ...], about("UIDs of succeeded pods.", list_type="set")] = ()


class JobStatus(ApiStruct, frozen=True, kw_only=True):
    """JobStatus describes the observed state of a Job."""

    active: Annotated[Int32 | None, about("Number of pending or running pods that are not terminating.")] = None
    completed_indexes: Annotated[str | None, about("Indexes that have succeeded, such as 0,2-4.")] = None
    completion_time: Annotated[Time | None, about("Time at which the Job succeeded. Not set if it fails.")] = None
    conditions: Annotated[
        tuple[JobCondition, ...], about("Current conditions, one per type.", merge_key="type", list_type="atomic")
    ] = ()
    failed: Annotated[Int32 | None, about("Number of failed pods.")] = None
    failed_indexes: Annotated[
        str | None, about("Indexes that will not be retried. Only with backoffLimitPerIndex.", zero_matters=True)
    ] = None
    ready: Annotated[Int32 | None, about("Number of active pods that are ready.", zero_matters=True)] = None
    start_time: Annotated[Time | None, about("Time at which the Job started or was last resumed.")] = None
    succeeded: Annotated[Int32 | None, about("Number of succeeded pods.")] = None
    terminating: Annotated[Int32 | None, about("Number of terminating pods.", zero_matters=True)] = None
    uncounted_terminated_pods: Annotated[
        UncountedTerminatedPods | None, about("Finished pods that are not included in the counts yet.")
    ] = None


class Job(Object, frozen=True, kw_only=True):
    """A Job runs pods until enough of them have succeeded."""

    api_version: str = always("batch/v1")
    kind: str = always("Job")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[JobSpec, about("Desired state.")] = empty(JobSpec)
    status: Annotated[JobStatus, about("Observed state. Set by the system, not by users.")] = empty(JobStatus)


class JobTemplateSpec(ApiStruct, frozen=True, kw_only=True):
    """JobTemplateSpec describes the Jobs that a CronJob creates."""

    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[JobSpec, about("Desired state.")] = empty(JobSpec)


class CronJobSpec(ApiStruct, frozen=True, kw_only=True):
    """CronJobSpec describes the Jobs that a CronJob creates, when it creates them and how many it keeps."""

    concurrency_policy: Annotated[
        str | None,
        about("What to do if the previous run is still active: Allow both, Forbid the new run, or Replace the old."),
    ] = None
    failed_jobs_history_limit: Annotated[
        Int32 | None, about("Number of failed Jobs to keep. Defaults to 1.", zero_matters=True)
    ] = None
    job_template: Annotated[JobTemplateSpec, about("Template of the Jobs to create.")] = empty(JobTemplateSpec)
    schedule: Annotated[
        str, about("Cron schedule (minute, hour, day of month, month, day of week), or a macro such as @daily.")
    ] = always("")
    starting_deadline_seconds: Annotated[
        Int64 | None,
        about("Seconds by which a missed run may start late. Unset means no deadline.", zero_matters=True),
    ] = None
    successful_jobs_history_limit: Annotated[
        Int32 | None, about("Number of successful Jobs to keep. Defaults to 3.", zero_matters=True)
    ] = None
    suspend: Annotated[bool | None, about("Whether the creation of Jobs is suspended.", zero_matters=True)] = None
    time_zone: Annotated[
        str | None,
        about("Time zone of the schedule, such as Europe/Berlin. Defaults to UTC.", zero_matters=True),
    ] = None


class CronJobStatus(ApiStruct, frozen=True, kw_only=True):
    """CronJobStatus describes the observed state of a CronJob."""

    active: Annotated[tuple[ObjectReference, ...], about("Jobs that have not finished.", list_type="atomic")] = ()
    last_schedule_time: Annotated[Time | None, about("Scheduled time of the most recent Job.")] = None
    last_successful_time: Annotated[Time | None, about("Time at which a Job last succeeded.")] = None


class CronJob(Object, frozen=True, kw_only=True):
    """A CronJob creates Jobs on a schedule."""

    api_version: str = always("batch/v1")
    kind: str = always("CronJob")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[CronJobSpec, about("Desired state.")] = empty(CronJobSpec)
    status: Annotated[CronJobStatus, about("Observed state. Set by the system, not by users.")] = empty(CronJobStatus)
