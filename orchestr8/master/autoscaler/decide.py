"""Reconcile a HorizontalPodAutoscaler: compute the replica count and the status. Pure.

Each metric proposes a replica count, and the highest wins. If one metric is unavailable the workload is never scaled
down, and if all are, it is not scaled at all. Only the workload's ``spec.replicas`` is written.

The change is then limited in three steps. Stabilization scales up only to the lowest recent recommendation, and down
only to the highest. The scaling policies limit the change per period. Finally, minReplicas and maxReplicas apply.

Source: Kubernetes, "Horizontal Pod Autoscaling" (configurable scaling behavior).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec

from orchestr8.api.kinds import KINDS
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.conditions import find_condition, transition_time
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.autoscaling import (
    HorizontalPodAutoscaler,
    HorizontalPodAutoscalerCondition,
    HPAScalingRules,
)
from orchestr8.api.workloads.autoscaling_validation import scaling_rules
from orchestr8.master.autoscaler import adapters
from orchestr8.master.autoscaler.adapters import AdapterAnswers, AdapterQuery
from orchestr8.master.autoscaler.metrics import MetricProposal, Tolerance, propose_replicas
from orchestr8.master.controllers import Moment
from orchestr8.master.state.sleep import is_asleep
from orchestr8.rpc.methods.nodes import NodeUsage
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Update, UpdateStatus
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds

ABLE, ACTIVE, LIMITED = "AbleToScale", "ScalingActive", "ScalingLimited"
_SCALABLE_KINDS = {kind.kind: kind for kind in KINDS if kind.subresource("scale") is not None}
_SUCCEEDED_GET_SCALE = ("True", "SucceededGetScale", "the HPA controller was able to get the target's current scale")
_IN_RANGE = ("False", "DesiredWithinRange", "the desired count is within the acceptable range")

_Conditions = dict[str, tuple[str, str, str]]  # condition -> status, reason, message
_HISTORY_SECONDS = 3600  # the longest window or period that a rule can have
_READY = ("ReadyForNewScale", "recommended size matches current size")


def decide(
    view: View, key: Key, now: Moment, usage: Mapping[str, NodeUsage], history: ScalingHistory, answers: AdapterAnswers
) -> tuple[Plan, ScalingHistory]:
    """Return the plan, and the history for the next reconcile.

    ``usage`` is keyed by node. ``answers`` holds the responses to ``adapter_queries``.
    """
    autoscaler = view.get(HorizontalPodAutoscaler, key.namespace, key.name)
    if autoscaler is None or autoscaler.metadata.deletion_timestamp is not None:
        return NOTHING, history
    target = _target(view, autoscaler)
    if isinstance(target, str):
        conditions = {
            ABLE: ("False", "FailedGetScale", f"the HPA controller was unable to get the target's scale: {target}")
        }
        return _plan(autoscaler, None, None, conditions, (), now), history
    return _reconcile(view, autoscaler, target, now, usage, history, answers)


def adapter_queries(view: View) -> Iterator[AdapterQuery]:
    """Yield the adapter queries that must be sent before reconciling the autoscalers."""
    for autoscaler in view.list(HorizontalPodAutoscaler):
        target = _target(view, autoscaler)
        if isinstance(target, str) or not target.spec.replicas:
            continue
        for metric in autoscaler.spec.metrics:
            if isinstance(query := adapters.query(view, metric, target), AdapterQuery):
                yield query


def _target(view: View, autoscaler: HorizontalPodAutoscaler) -> Any:
    """Return the target workload, or an error message."""
    reference = autoscaler.spec.scale_target_ref
    kind = _SCALABLE_KINDS.get(reference.kind)
    if kind is None or reference.api_version not in (None, "", kind.api_version):
        return f"no matches for a scalable kind {reference.kind!r} in group {reference.api_version!r}"
    stored = view.stored(reference.kind, autoscaler.metadata.namespace, reference.name)
    return stored.obj if stored is not None else f'{kind.plural}.{kind.group or "v1"} "{reference.name}" not found'


def _reconcile(
    view: View,
    autoscaler: HorizontalPodAutoscaler,
    target: Any,
    now: Moment,
    usage: Mapping[str, NodeUsage],
    history: ScalingHistory,
    answers: AdapterAnswers,
) -> tuple[Plan, ScalingHistory]:
    spec = autoscaler.spec
    current, min_replicas, max_replicas = target.spec.replicas or 0, spec.min_replicas or 1, spec.max_replicas
    history = history.with_replicas(current, now.monotonic_seconds)
    conditions: _Conditions = {ABLE: _SUCCEEDED_GET_SCALE, LIMITED: _IN_RANGE}
    if current == 0 or is_asleep(target):
        why = "the target is asleep" if current else "the replica count of the target is zero"
        conditions = {
            ABLE: _SUCCEEDED_GET_SCALE,
            ACTIVE: ("False", "ScalingDisabled", f"scaling is disabled since {why}"),
        }
        return _plan(autoscaler, target, current, conditions, (), now), history
    if not min_replicas <= current <= max_replicas:
        side, desired = (
            ("above Spec.MaxReplicas", max_replicas)
            if current > max_replicas
            else ("below Spec.MinReplicas", min_replicas)
        )
        plan = _plan(autoscaler, target, desired, conditions, (), now, f"Current number of replicas {side}")
        return plan, history.with_replicas(desired, now.monotonic_seconds)
    up, down = scaling_rules(spec.behavior)
    pods = view.matching(Pod, autoscaler.metadata.namespace, selectors.from_workload(target.spec.selector))
    tolerance = Tolerance.of(up, down)
    proposals = [
        propose_replicas(metric, pods, usage, current, tolerance, now.wall)
        if metric.resource or metric.container_resource
        else adapters.propose_replicas(view, metric, target, pods, answers, tolerance)
        for metric in spec.metrics
    ]
    best = max((each for each in proposals if each.replicas is not None), key=_replicas, default=MetricProposal())
    failed = [(metric.type, each.problem) for metric, each in zip(spec.metrics, proposals, strict=True) if each.problem]
    if failed and (best.replicas is None or best.replicas < current):
        kind, problem = failed[0]
        message = f"the HPA was unable to compute the replica count: {problem}"
        conditions = {ABLE: _SUCCEEDED_GET_SCALE, ACTIVE: ("False", f"FailedGet{kind}Metric", message)}
        return _plan(autoscaler, target, current, conditions, proposals, now), history
    step = limit_scaling(current, _replicas(best), min_replicas, max_replicas, up, down, history, now.monotonic_seconds)
    history = history.with_proposal(_replicas(best), now.monotonic_seconds)
    conditions[ABLE] = ("True", *step.able)
    conditions[ACTIVE] = (
        "True",
        "ValidMetricFound",
        f"the HPA was able to successfully calculate a replica count from {best.metric_name}",
    )
    if step.limited is not None:
        conditions[LIMITED] = ("True", *step.limited)
    reason = f"{best.metric_name} above target" if step.replicas > current else "All metrics below target"
    plan = _plan(autoscaler, target, step.replicas, conditions, proposals, now, reason)
    # If the write fails, the next reconcile sees the old count again, and the two changes cancel out.
    return plan, history.with_replicas(step.replicas, now.monotonic_seconds)


def _replicas(measured: MetricProposal) -> int:
    return measured.replicas or 0


def _plan(
    autoscaler: HorizontalPodAutoscaler,
    target: Any,
    desired: int | None,
    conditions: _Conditions,
    proposals: Sequence[MetricProposal],
    now: Moment,
    rescale_reason: str = "",
) -> Plan:
    """Return the writes and events. ``desired`` is None if the workload does not exist."""
    scales = target is not None and desired is not None and desired != (target.spec.replicas or 0)
    events: list[PlannedEvent] = []
    writes: list[Update | UpdateStatus] = []
    before = {each.type: each for each in autoscaler.status.conditions}
    for kind, (status, reason, message) in conditions.items():
        if kind != LIMITED and status == "False" and (kind not in before or before[kind].message != message):
            events.append(PlannedEvent(autoscaler, "Warning", reason, message))
    if scales:
        conditions = {
            **conditions,
            ABLE: ("True", "SucceededRescale", f"the HPA controller was able to update the target scale to {desired}"),
        }
        events.append(
            PlannedEvent(autoscaler, "Normal", "SuccessfulRescale", f"New size: {desired}; reason: {rescale_reason}")
        )
        scaled = msgspec.structs.replace(target, spec=msgspec.structs.replace(target.spec, replicas=desired))
        writes.append(Update(scaled, subresource="scale"))
    new_status = msgspec.structs.replace(
        autoscaler.status,
        conditions=tuple(_condition(autoscaler, kind, *fields, now) for kind, fields in conditions.items()),
        current_metrics=tuple(each.status for each in proposals if each.status is not None),
        current_replicas=(target.status.replicas or 0) if target is not None else autoscaler.status.current_replicas,
        desired_replicas=desired if desired is not None else autoscaler.status.desired_replicas,
        last_scale_time=to_seconds(now.wall) if scales else autoscaler.status.last_scale_time,
        observed_generation=autoscaler.metadata.generation,
    )
    if new_status != autoscaler.status:
        writes.append(UpdateStatus(msgspec.structs.replace(autoscaler, status=new_status)))
    return Plan(tuple(writes), tuple(events))


def _condition(
    autoscaler: HorizontalPodAutoscaler, kind: str, status: str, reason: str, message: str, now: Moment
) -> HorizontalPodAutoscalerCondition:
    return HorizontalPodAutoscalerCondition(
        type=kind,
        status=status,
        reason=reason,
        message=message,
        last_transition_time=transition_time(find_condition(autoscaler, kind), status, to_seconds(now.wall)),
    )


class ScalingHistory(msgspec.Struct, frozen=True):
    """The recent history of one autoscaler. Times are monotonic seconds.

    ``replicas`` is the desired count at the last reconcile. ``proposals`` holds the metrics' recommendations.
    ``changes`` holds every change of the count, including those made by other clients.
    """

    replicas: int | None = None
    proposals: tuple[tuple[float, int], ...] = ()
    changes: tuple[tuple[float, int], ...] = ()

    def with_replicas(self, replicas: int, now: float) -> ScalingHistory:
        """Record the workload's desired replica count.

        The first count is also recorded as a recommendation, so a new leader does not scale down immediately.
        """
        if self.replicas is None:
            return ScalingHistory(replicas, ((now, replicas),))
        if replicas == self.replicas:
            return self
        change = (now, replicas - self.replicas)
        return msgspec.structs.replace(self, replicas=replicas, changes=(*_recent(self.changes, now), change))

    def with_proposal(self, replicas: int, now: float) -> ScalingHistory:
        return msgspec.structs.replace(self, proposals=(*_recent(self.proposals, now), (now, replicas)))


def _recent(entries: tuple[tuple[float, int], ...], now: float) -> tuple[tuple[float, int], ...]:
    return tuple(each for each in entries if each[0] > now - _HISTORY_SECONDS)


class ScalingStep(msgspec.Struct, frozen=True):
    """The replica count after limits.

    ``able`` and ``limited`` hold the reason and message of the AbleToScale and ScalingLimited conditions.
    """

    replicas: int
    able: tuple[str, str]
    limited: tuple[str, str] | None


def limit_scaling(
    current: int,
    proposal: int,
    min_replicas: int,
    max_replicas: int,
    up: HPAScalingRules,
    down: HPAScalingRules,
    history: ScalingHistory,
    now: float,
) -> ScalingStep:
    """Limit a proposal.

    ``up`` and ``down`` are rules with defaults applied (``autoscaling_validation.scaling_rules``).
    """
    stabilized = _stabilized(current, proposal, up, down, history, now)
    able = _READY
    if stabilized != proposal:
        able = (
            ("ScaleUpStabilized", "recent recommendations were lower than current one, applying the lowest recent one")
            if proposal >= current
            else (
                "ScaleDownStabilized",
                "recent recommendations were higher than current one, applying the highest recent one",
            )
        )
    if stabilized > current:
        bound = max(current, _policy_limit(current, up, history, now, 1))
        if stabilized > min(bound, max_replicas):
            limited = (
                ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate")
                if bound < max_replicas
                else ("TooManyReplicas", "the desired replica count is more than the maximum replica count")
            )
            return ScalingStep(min(bound, max_replicas), able, limited)
    elif stabilized < current:
        bound = min(current, _policy_limit(current, down, history, now, -1))
        if stabilized < max(bound, min_replicas):
            limited = (
                ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate")
                if bound > min_replicas
                else ("TooFewReplicas", "the desired replica count is less than the minimum replica count")
            )
            return ScalingStep(max(bound, min_replicas), able, limited)
    return ScalingStep(stabilized, able, None)


def _stabilized(
    current: int, proposal: int, up: HPAScalingRules, down: HPAScalingRules, history: ScalingHistory, now: float
) -> int:
    lowest = min([proposal, *(count for at, count in history.proposals if at > now - _window(up))])
    highest = max([proposal, *(count for at, count in history.proposals if at > now - _window(down))])
    return min(max(current, lowest), highest)


def _policy_limit(current: int, rules: HPAScalingRules, history: ScalingHistory, now: float, sign: int) -> int:
    """Return the policies' limit in one direction, relative to the replica count at the start of each period."""
    if rules.select_policy == "Disabled":
        return current
    reached = []
    for policy in rules.policies:
        period_start = current - sum(change for at, change in history.changes if at > now - policy.period_seconds)
        if policy.type == "Pods":
            reached.append(period_start + sign * policy.value)
        elif sign > 0:
            reached.append(-(-period_start * (100 + policy.value) // 100))  # rounded up
        else:
            reached.append(period_start * (100 - policy.value) // 100)
    most_change = max if (rules.select_policy != "Min") == (sign > 0) else min
    return max(0, most_change(reached))


def _window(rules: HPAScalingRules) -> int:
    return rules.stabilization_window_seconds or 0
