"""Write the kube-state-metrics series of pods and workloads. Pure."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from orchestr8.api.meta import controller_of
from orchestr8.api.pods.container import Container
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.status import ContainerState, ContainerStatus
from orchestr8.api.workloads import schedule
from orchestr8.api.workloads.autoscaling import HorizontalPodAutoscaler, MetricValueStatus
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.disruption import PodDisruptionBudget
from orchestr8.api.workloads.jobs import CronJob, Job
from orchestr8.api.workloads.percentages import resolve_percentage
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.replication_controller import ReplicationController
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.master.metrics.object_series import ObjectSeries, amount, word

_PHASES = ("Pending", "Succeeded", "Failed", "Unknown", "Running")
_JOB_FAILURES = ("BackoffLimitExceeded", "DeadlineExceeded", "Evicted")
_NO_STATE = ContainerState()


def pod(series: ObjectSeries, obj: Pod) -> None:
    spec, status, owner = obj.spec, obj.status, controller_of(obj)
    info = {
        "host_ip": status.host_ip,
        "pod_ip": status.pod_ip,
        "node": spec.node_name,
        "created_by_kind": owner.kind if owner else "",
        "created_by_name": owner.name if owner else "",
        "priority_class": spec.priority_class_name,
        "host_network": word(spec.host_network),
    }
    series.add(info, info=1)
    series.owners(obj)
    series.add({"type": spec.restart_policy}, restart_policy=1)
    series.one_of("status_phase", "phase", _PHASES, status.phase)
    ends = (each.state.terminated for each in status.container_statuses if each.state is not None)
    ended_at = max((each.finished_at for each in ends if each is not None and each.finished_at), default=None)
    series.add(start_time=status.start_time, completion_time=ended_at)
    for condition in status.conditions:
        if condition.type == "Ready":
            series.condition("status_ready", "condition", condition.status)
        elif condition.type == "PodScheduled":
            series.condition("status_scheduled", "condition", condition.status)
            series.add(
                status_scheduled_time=condition.last_transition_time if condition.status == "True" else None,
                status_unschedulable=1 if condition.status == "False" else None,
            )
    _containers(series, "container", spec.containers, status.container_statuses)
    _containers(series, "init_container", spec.init_containers, status.init_container_statuses)
    for container in spec.containers:
        if (resources := container.resources) is not None:
            for side, amounts in (("requests", resources.requests), ("limits", resources.limits)):
                series.resources(f"container_resource_{side}", amounts, container=container.name, node=spec.node_name)
    for volume in spec.volumes:
        if (claim := volume.persistent_volume_claim) is not None or volume.ephemeral is not None:
            name = claim.claim_name if claim else f"{obj.metadata.name}-{volume.name}"
            series.add(
                {"volume": volume.name, "persistentvolumeclaim": name, "ephemeral": word(claim is None)},
                spec_volumes_persistentvolumeclaims_info=1,
                spec_volumes_persistentvolumeclaims_readonly=bool(claim and claim.read_only),
            )


def _containers(
    series: ObjectSeries, role: str, containers: Sequence[Container], statuses: Sequence[ContainerStatus]
) -> None:
    by_name = {each.name: each for each in containers}
    for status in statuses:
        if (container := by_name.get(status.name)) is None:
            continue
        state, last, named = status.state or _NO_STATE, status.last_state or _NO_STATE, {"container": status.name}
        info = {"image_spec": container.image, "image": status.image, "image_id": status.image_id}
        if role == "init_container":
            info["restart_policy"] = container.restart_policy
        elif started := state.running or state.terminated:
            series.add(named, container_state_started=started.started_at)
        series.add({**named, **info, "container_id": status.container_id}, **{f"{role}_info": 1})
        values = {
            f"{role}_status_waiting": state.waiting is not None,
            f"{role}_status_running": state.running is not None,
            f"{role}_status_terminated": state.terminated is not None,
            f"{role}_status_ready": status.ready,
            f"{role}_status_restarts_total": status.restart_count,
        }
        series.add(named, **values)
        reasons = (("waiting", state.waiting), ("terminated", state.terminated), ("last_terminated", last.terminated))
        for name, why in reasons:
            if why is not None:
                series.add({**named, "reason": why.reason}, **{f"{role}_status_{name}_reason": 1})


def deployment(series: ObjectSeries, obj: Deployment) -> None:
    spec, status, replicas = obj.spec, obj.status, obj.spec.replicas or 0
    series.add(
        metadata_generation=obj.metadata.generation or 0,
        spec_replicas=replicas,
        spec_paused=bool(spec.paused),
        status_replicas=status.replicas or 0,
        status_replicas_ready=status.ready_replicas or 0,
        status_replicas_available=status.available_replicas or 0,
        status_replicas_unavailable=status.unavailable_replicas or 0,
        status_replicas_updated=status.updated_replicas or 0,
        status_observed_generation=status.observed_generation or 0,
    )
    if spec.strategy is not None and (rolling := spec.strategy.rolling_update) is not None:
        series.add(
            spec_strategy_rollingupdate_max_surge=resolve_percentage(rolling.max_surge, replicas, up=True),
            spec_strategy_rollingupdate_max_unavailable=resolve_percentage(rolling.max_unavailable, replicas, up=False),
        )
    for each in status.conditions:
        series.condition("status_condition", "status", each.status, condition=each.type, reason=each.reason)


def replica_set(series: ObjectSeries, obj: ReplicaSet | ReplicationController) -> None:
    status = obj.status
    series.owners(obj)
    series.add(
        metadata_generation=obj.metadata.generation or 0,
        spec_replicas=obj.spec.replicas,
        status_replicas=status.replicas,
        status_fully_labeled_replicas=status.fully_labeled_replicas or 0,
        status_ready_replicas=status.ready_replicas or 0,
        status_observed_generation=status.observed_generation or 0,
    )
    if isinstance(obj, ReplicationController):
        series.add(status_available_replicas=status.available_replicas or 0)


def stateful_set(series: ObjectSeries, obj: StatefulSet) -> None:
    spec, status = obj.spec, obj.status
    series.add(
        metadata_generation=obj.metadata.generation or 0,
        deletion_timestamp=obj.metadata.deletion_timestamp,
        replicas=spec.replicas,
        ordinals_start=spec.ordinals.start if spec.ordinals is not None else None,
        status_replicas=status.replicas,
        status_replicas_available=status.available_replicas,
        status_replicas_current=status.current_replicas or 0,
        status_replicas_ready=status.ready_replicas or 0,
        status_replicas_updated=status.updated_replicas or 0,
        status_observed_generation=status.observed_generation or 0,
    )
    series.add({"revision": status.current_revision}, status_current_revision=1)
    series.add({"revision": status.update_revision}, status_update_revision=1)
    if (policy := spec.persistent_volume_claim_retention_policy) is not None:
        labels = {"when_deleted": policy.when_deleted, "when_scaled": policy.when_scaled}
        series.add(labels, persistentvolumeclaim_retention_policy=1)


def daemon_set(series: ObjectSeries, obj: DaemonSet) -> None:
    status = obj.status
    series.add(
        metadata_generation=obj.metadata.generation or 0,
        status_current_number_scheduled=status.current_number_scheduled,
        status_desired_number_scheduled=status.desired_number_scheduled,
        status_updated_number_scheduled=status.updated_number_scheduled or 0,
        status_number_available=status.number_available or 0,
        status_number_misscheduled=status.number_misscheduled,
        status_number_ready=status.number_ready,
        status_number_unavailable=status.number_unavailable or 0,
        status_observed_generation=status.observed_generation or 0,
    )


def job(series: ObjectSeries, obj: Job) -> None:
    spec, status = obj.spec, obj.status
    series.owners(obj)
    series.add(
        info=1,
        spec_parallelism=spec.parallelism,
        spec_completions=spec.completions,
        spec_active_deadline_seconds=spec.active_deadline_seconds,
        status_active=status.active or 0,
        status_succeeded=status.succeeded or 0,
        status_start_time=status.start_time,
        status_completion_time=status.completion_time,
    )
    reason = None
    for each in status.conditions:
        if each.type in ("Complete", "Failed"):
            series.condition(each.type.lower(), "condition", each.status)
            reason = each.reason if each.type == "Failed" else reason
    if status.failed and reason in _JOB_FAILURES:
        series.one_of("status_failed", "reason", _JOB_FAILURES, reason)
    else:
        series.add(status_failed=status.failed or 0)


def cron_job(series: ObjectSeries, obj: CronJob) -> None:
    spec, status = obj.spec, obj.status
    info = {"schedule": spec.schedule, "concurrency_policy": spec.concurrency_policy}
    series.add({**info, "timezone": spec.time_zone or "local"}, info=1)
    series.add(
        metadata_resource_version=int(obj.metadata.resource_version or 0),
        spec_suspend=bool(spec.suspend),
        spec_starting_deadline_seconds=spec.starting_deadline_seconds,
        status_active=len(status.active),
        status_last_schedule_time=status.last_schedule_time,
        status_last_successful_time=status.last_successful_time,
    )
    if not spec.suspend and (last := status.last_schedule_time or obj.metadata.creation_timestamp):
        with contextlib.suppress(ValueError, OverflowError):  # the time zone is not installed, or the year is 9999
            series.add(next_schedule_time=schedule.parse(spec.schedule).after(last, schedule.zone(spec.time_zone)))


def autoscaler(series: ObjectSeries, obj: HorizontalPodAutoscaler) -> None:
    status = obj.status
    series.add(
        metadata_generation=obj.metadata.generation or 0,
        spec_min_replicas=obj.spec.min_replicas,
        spec_max_replicas=obj.spec.max_replicas,
        status_current_replicas=status.current_replicas or 0,
        status_desired_replicas=status.desired_replicas,
    )
    for condition in status.conditions:
        series.condition("status_condition", "status", condition.status, condition=condition.type)
    for each in status.current_metrics:
        if (used := each.resource or each.container_resource) is not None:
            _metric(
                series, used.name, used.current, each.container_resource.container if each.container_resource else ""
            )
        elif (other := each.pods or each.object or each.external) is not None:
            _metric(series, other.metric.name, other.current, "")


def _metric(series: ObjectSeries, name: str, current: MetricValueStatus, container: str) -> None:
    values = (amount(current.value), amount(current.average_value), current.average_utilization)
    for type_, value in zip(("value", "average", "utilization"), values, strict=True):
        labels = {"metric_name": name, "metric_target_type": type_, "container": container}
        series.add(labels, status_target_metric=value)


def disruption_budget(series: ObjectSeries, obj: PodDisruptionBudget) -> None:
    status = obj.status
    series.add(
        status_current_healthy=status.current_healthy,
        status_desired_healthy=status.desired_healthy,
        status_pod_disruptions_allowed=status.disruptions_allowed,
        status_expected_pods=status.expected_pods,
        status_observed_generation=status.observed_generation or 0,
    )
