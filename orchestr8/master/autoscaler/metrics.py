"""Compute the replica count for one metric from the pods' usage. Pure.

The replica count scales with the ratio of actual to target usage. Pods without a value dampen the change: they count as
busy for a scale-down and as idle for a scale-up. A change is therefore never based on unknown values.

Source: Kubernetes, "Horizontal Pod Autoscaling" (algorithm details).
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from fractions import Fraction

import msgspec

from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.autoscaling import (
    ContainerResourceMetricStatus,
    HPAScalingRules,
    MetricSpec,
    MetricStatus,
    MetricTarget,
    MetricValueStatus,
    ResourceMetricStatus,
)
from orchestr8.rpc.methods.nodes import NodeUsage

DEFAULT_TOLERANCE = Fraction(1, 10)
_CPU_INITIALIZATION_SECONDS = 300  # CPU usage during startup is not representative
_INITIAL_READINESS_SECONDS = 30  # a pod whose Ready condition last changed within this time of starting was never ready
_NANO = 10**9


class MetricProposal(msgspec.Struct, frozen=True):
    """The replica count that one metric proposes.

    ``replicas`` is None if it cannot be computed, and ``problem`` says why. ``metric_name`` is used in events.
    """

    replicas: int | None = None
    status: MetricStatus | None = None
    metric_name: str = ""
    problem: str = ""


class Tolerance(msgspec.Struct, frozen=True):
    """How far the usage ratio can deviate from 1 without scaling."""

    up: Fraction = DEFAULT_TOLERANCE
    down: Fraction = DEFAULT_TOLERANCE

    @classmethod
    def of(cls, up: HPAScalingRules, down: HPAScalingRules) -> Tolerance:
        return cls(*(quantity.parse(each.tolerance) if each.tolerance else DEFAULT_TOLERANCE for each in (up, down)))

    def covers(self, ratio: Fraction) -> bool:
        return 1 - self.down <= ratio <= 1 + self.up


class _Sample(msgspec.Struct, frozen=True):
    """A pod's usage, in cores or bytes, over the ``window_seconds`` that end at ``at``."""

    amount: Fraction
    at: datetime
    window_seconds: float


def propose_replicas(
    metric: MetricSpec,
    pods: Sequence[Pod],
    usage: Mapping[str, NodeUsage],
    current: int,
    tolerance: Tolerance,
    now: datetime,
) -> MetricProposal:
    """Compute the proposal for a CPU or memory metric.

    ``pods`` holds the workload's pods. ``current`` is its desired replica count. ``usage`` is keyed by node.
    """
    source, container = metric.resource or metric.container_resource, ""
    assert source is not None  # adapters.py handles the other metric types
    if source.name not in ("cpu", "memory"):
        return MetricProposal(problem=f"no metrics available for {source.name}: nodes measure only cpu and memory")
    if metric.container_resource is not None:
        container = metric.container_resource.container
    live = [pod for pod in pods if pod.metadata.deletion_timestamp is None and pod.status.phase != "Failed"]
    requests: dict[str, Fraction] = {}
    if source.target.average_utilization is not None:
        for pod in live:
            requested = _requested(pod, source.name, container)
            if isinstance(requested, str):
                return MetricProposal(problem=f"failed to get {source.name} utilization: {requested}")
            requests[pod.metadata.uid] = requested
    samples = _samples(usage, source.name, container)
    steady, unready, missing = _group_pods(live, samples, source.name, now)
    if not steady:
        return MetricProposal(problem=f"no {source.name} metrics available for any ready pod")
    goals, busiest = _goals(live, source.target, requests)
    known = {uid: samples[uid].amount for uid in steady}
    replicas = replicas_for_pods(known, unready, missing, goals, busiest, current, tolerance)
    value = _value(known, requests, source.name)
    if metric.container_resource is not None:
        current_value = ContainerResourceMetricStatus(name=source.name, container=container, current=value)
        status = MetricStatus(type=metric.type, container_resource=current_value)
    else:
        status = MetricStatus(type=metric.type, resource=ResourceMetricStatus(name=source.name, current=value))
    description = f"{source.name} {'container ' if container else ''}resource {_describe_target(source.target)}"
    return MetricProposal(replicas, status, description)


def replicas_for_pods(
    known: Mapping[str, Fraction],
    unready: Sequence[str],
    missing: Sequence[str],
    goals: Mapping[str, Fraction],
    busiest: Mapping[str, Fraction],
    current: int,
    tolerance: Tolerance,
) -> int:
    """Return the replica count that brings the ``known`` values to their ``goals``. Other pods dampen the change."""
    ratio = _ratio(known, goals)
    counted = dict(known)
    if ratio > 1:
        counted |= dict.fromkeys((*unready, *missing), Fraction(0))
    elif ratio < 1:
        counted |= {uid: busiest[uid] for uid in missing}
    if len(counted) == len(known):
        return current if tolerance.covers(ratio) else math.ceil(ratio * len(known))
    adjusted_ratio = _ratio(counted, goals)
    if tolerance.covers(adjusted_ratio) or (adjusted_ratio > 1) != (ratio > 1):
        return current
    replicas = math.ceil(adjusted_ratio * len(counted))
    return replicas if (replicas > current) == (adjusted_ratio > 1) else current


def _ratio(amounts: Mapping[str, Fraction], goals: Mapping[str, Fraction]) -> Fraction:
    total_goal = sum(goals[uid] for uid in amounts)
    return sum(amounts.values(), Fraction(0)) / total_goal if total_goal else Fraction(1)


def _goals(
    pods: Sequence[Pod], target: MetricTarget, requested: Mapping[str, Fraction]
) -> tuple[dict[str, Fraction], dict[str, Fraction]]:
    """Return each pod's target usage, and the usage to assume on scale-down if it has no value."""
    if target.average_utilization is not None:
        share = Fraction(target.average_utilization, 100)
        goals = {uid: amount * share for uid, amount in requested.items()}
        return goals, {uid: amount * max(share, Fraction(1)) for uid, amount in requested.items()}
    goals = dict.fromkeys((pod.metadata.uid for pod in pods), quantity.parse(target.average_value or "0"))
    return goals, goals


def _group_pods(
    pods: Sequence[Pod], samples: Mapping[str, _Sample], resource: str, now: datetime
) -> tuple[list[str], list[str], list[str]]:
    """Return the UIDs of the ready pods, the unready pods, and the pods without metrics."""
    steady: list[str] = []
    unready: list[str] = []
    missing: list[str] = []
    for pod in pods:
        uid = pod.metadata.uid
        sample = samples.get(uid)
        if pod.status.phase in (None, "Pending"):
            unready.append(uid)
        elif sample is None:
            missing.append(uid)
        elif resource == "cpu" and not _has_settled(pod, sample, now):
            unready.append(uid)
        else:
            steady.append(uid)
    return steady, unready, missing


def _has_settled(pod: Pod, sample: _Sample, now: datetime) -> bool:
    ready, started = find_condition(pod, "Ready"), pod.status.start_time
    if ready is None or started is None:
        return False
    since = ready.last_transition_time or started
    if now < started + timedelta(seconds=_CPU_INITIALIZATION_SECONDS):
        return ready.status == "True" and sample.at >= since + timedelta(seconds=sample.window_seconds)
    return ready.status == "True" or since > started + timedelta(seconds=_INITIAL_READINESS_SECONDS)


def _samples(usage: Mapping[str, NodeUsage], resource: str, container: str) -> dict[str, _Sample]:
    """Return the samples by pod UID, for one ``container`` or, if that is "", for the whole pod."""
    samples: dict[str, _Sample] = {}
    for node in usage.values():
        for pod in node.pods:
            used = [each for each in pod.containers if container in ("", each.name)]
            if used:
                nanocores = sum(each.cpu_nanocores for each in used)
                amount = Fraction(nanocores, _NANO) if resource == "cpu" else sum(each.memory_bytes for each in used)
                samples[pod.uid] = _Sample(Fraction(amount), node.timestamp, node.window_seconds)
    return samples


def _requested(pod: Pod, resource: str, container: str) -> Fraction | str:
    """Return the request of the pod or of one container, or an error message."""
    counted = [each for each in pod.spec.lasting_containers if container in ("", each.name)]
    if not counted:
        return f"container {container} not found in pod {pod.metadata.name}"
    total = Fraction(0)
    for each in counted:
        requests = each.resources.requests if each.resources is not None else {}
        if resource not in requests:
            return f"missing request for {resource} in container {each.name} of Pod {pod.metadata.name}"
        total += quantity.parse(requests[resource])
    return total


def _value(known: Mapping[str, Fraction], requested: Mapping[str, Fraction], resource: str) -> MetricValueStatus:
    total = sum(known.values(), Fraction(0))
    average = total / len(known)
    text = quantity.format_cpu(math.ceil(average * 1000)) if resource == "cpu" else str(math.ceil(average))
    requested_sum = sum(requested[uid] for uid in known) if requested else 0
    return MetricValueStatus(
        average_value=text, average_utilization=int(total * 100 / requested_sum) if requested_sum else None
    )


def _describe_target(target: MetricTarget) -> str:
    return "utilization (percentage of request)" if target.average_utilization is not None else "average value"
