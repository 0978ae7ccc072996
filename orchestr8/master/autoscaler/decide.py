"""Decide what one look at a HorizontalPodAutoscaler leads to: perhaps another number of replicas, and its status.

Every metric proposes a number, and the highest counts. While one of them has no value, the workload never gets fewer
replicas; while none has, it stays as it is. Only ``spec.replicas`` of the workload is written, as any user would.

Then the change is limited. First by the recent recommendations: more replicas only as far as all of them agreed, fewer
only as far as none wanted more. Then by the policies: how many came and went in the last seconds bounds what may come
and go now. Then by minimum and maximum. Pure. Source: Kubernetes, "Horizontal Pod Autoscaling" (configurable scaling
behavior).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec

from orchestr8.api import selectors
from orchestr8.api.kinds import KINDS
from orchestr8.api.pods.pod import Pod
from orchestr8.api.status import find_condition, transition_time
from orchestr8.api.workloads.autoscaling import (
    HorizontalPodAutoscaler,
    HorizontalPodAutoscalerCondition,
    HPAScalingRules,
)
from orchestr8.api.workloads.autoscaling_rules import scaling_rules
from orchestr8.clock import to_seconds
from orchestr8.master.autoscaler import adapters
from orchestr8.master.autoscaler.adapters import AdapterAnswers, AdapterQuery
from orchestr8.master.autoscaler.metrics import MetricProposal, Tolerance, propose_replicas
from orchestr8.master.controllers import Moment
from orchestr8.master.nodes.usage import NodeUsage
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Update, UpdateStatus
from orchestr8.store.view import View

ABLE, ACTIVE, LIMITED = "AbleToScale", "ScalingActive", "ScalingLimited"
_SCALED = {kind.kind: kind for kind in KINDS if kind.subresource("scale") is not None}
_GOT = ("True", "SucceededGetScale", "the HPA controller was able to get the target's current scale")
_IN_RANGE = ("False", "DesiredWithinRange", "the desired count is within the acceptable range")

_Conditions = dict[str, tuple[str, str, str]]  # condition -> status, reason, message
_KEPT_SECONDS = 3600  # no rule may look further back
_READY = ("ReadyForNewScale", "recommended size matches current size")


def decide(
    view: View,
    key: Key,
    now: Moment,
    usage: Mapping[str, NodeUsage],
    remembered: ScalingHistory,
    answers: AdapterAnswers,
) -> tuple[Plan, ScalingHistory]:
    """Return the plan, and what to remember for the next look.

    ``usage``: by node. ``answers``: to what ``adapter_queries`` named.
    """
    autoscaler = view.get(HorizontalPodAutoscaler, key.namespace, key.name)
    if autoscaler is None or autoscaler.metadata.deletion_timestamp is not None:
        return NOTHING, remembered
    target = _target(view, autoscaler)
    if isinstance(target, str):
        conditions = {
            ABLE: ("False", "FailedGetScale", f"the HPA controller was unable to get the target's scale: {target}")
        }
        return _plan(autoscaler, None, None, conditions, (), now), remembered
    return _look(view, autoscaler, target, now, usage, remembered, answers)


def adapter_queries(view: View) -> Iterator[AdapterQuery]:
    """Yield what must be asked of adapters before the autoscalers are decided."""
    for autoscaler in view.list(HorizontalPodAutoscaler):
        target = _target(view, autoscaler)
        if isinstance(target, str) or not target.spec.replicas:
            continue
        for metric in autoscaler.spec.metrics:
            if isinstance(query := adapters.query(view, metric, target), AdapterQuery):
                yield query


def _target(view: View, autoscaler: HorizontalPodAutoscaler) -> Any:
    """Return the workload, or why there is none."""
    reference = autoscaler.spec.scale_target_ref
    kind = _SCALED.get(reference.kind)
    if kind is None or reference.api_version not in (None, "", kind.api_version):
        return (
            f"no matches for kind {reference.kind!r} in group {reference.api_version!r} that has a number of replicas"
        )
    stored = view.stored(reference.kind, autoscaler.metadata.namespace, reference.name)
    return stored.obj if stored is not None else f'{kind.plural}.{kind.group or "v1"} "{reference.name}" not found'


def _look(
    view: View,
    autoscaler: HorizontalPodAutoscaler,
    target: Any,
    now: Moment,
    usage: Mapping[str, NodeUsage],
    remembered: ScalingHistory,
    answers: AdapterAnswers,
) -> tuple[Plan, ScalingHistory]:
    spec = autoscaler.spec
    current, min_replicas, max_replicas = target.spec.replicas or 0, spec.min_replicas or 1, spec.max_replicas
    remembered = remembered.with_replicas(current, now.monotonic_seconds)
    conditions: _Conditions = {ABLE: _GOT, LIMITED: _IN_RANGE}
    if current == 0:
        message = "scaling is disabled since the replica count of the target is zero"
        conditions = {ABLE: _GOT, ACTIVE: ("False", "ScalingDisabled", message)}
        return _plan(autoscaler, target, 0, conditions, (), now), remembered
    if not min_replicas <= current <= max_replicas:
        side, wanted = (
            ("above Spec.MaxReplicas", max_replicas)
            if current > max_replicas
            else ("below Spec.MinReplicas", min_replicas)
        )
        plan = _plan(autoscaler, target, wanted, conditions, (), now, f"Current number of replicas {side}")
        return plan, remembered.with_replicas(wanted, now.monotonic_seconds)
    up, down = scaling_rules(spec.behavior)
    pods = view.matching(Pod, autoscaler.metadata.namespace, selectors.of_workload(target.spec.selector))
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
        conditions = {ABLE: _GOT, ACTIVE: ("False", f"FailedGet{kind}Metric", message)}
        return _plan(autoscaler, target, current, conditions, proposals, now), remembered
    paced = limit_scaling(
        current, _replicas(best), min_replicas, max_replicas, up, down, remembered, now.monotonic_seconds
    )
    remembered = remembered.with_proposal(_replicas(best), now.monotonic_seconds)
    conditions[ABLE] = ("True", *paced.able)
    conditions[ACTIVE] = (
        "True",
        "ValidMetricFound",
        f"the HPA was able to successfully calculate a replica count from {best.metric_name}",
    )
    if paced.limited is not None:
        conditions[LIMITED] = ("True", *paced.limited)
    reason = f"{best.metric_name} above target" if paced.replicas > current else "All metrics below target"
    plan = _plan(autoscaler, target, paced.replicas, conditions, proposals, now, reason)
    # If that is not written after all, the next look sees the number go back, and the two changes cancel out.
    return plan, remembered.with_replicas(paced.replicas, now.monotonic_seconds)


def _replicas(measured: MetricProposal) -> int:
    return measured.replicas or 0


def _plan(
    autoscaler: HorizontalPodAutoscaler,
    target: Any,
    wanted: int | None,
    conditions: _Conditions,
    proposals: Sequence[MetricProposal],
    now: Moment,
    reason_of_change: str = "",
) -> Plan:
    """Return the writes and events. ``wanted`` None: there is no workload."""
    scales = target is not None and wanted is not None and wanted != (target.spec.replicas or 0)
    notes: list[PlannedEvent] = []
    writes: list[Update | UpdateStatus] = []
    before = {each.type: each for each in autoscaler.status.conditions}
    for kind, (status, reason, message) in conditions.items():
        if kind != LIMITED and status == "False" and (kind not in before or before[kind].message != message):
            notes.append(PlannedEvent(autoscaler, "Warning", reason, message))
    if scales:
        conditions = {
            **conditions,
            ABLE: ("True", "SucceededRescale", f"the HPA controller was able to update the target scale to {wanted}"),
        }
        notes.append(
            PlannedEvent(autoscaler, "Normal", "SuccessfulRescale", f"New size: {wanted}; reason: {reason_of_change}")
        )
        scaled = msgspec.structs.replace(target, spec=msgspec.structs.replace(target.spec, replicas=wanted))
        writes.append(Update(scaled, subresource="scale"))
    status_now = msgspec.structs.replace(
        autoscaler.status,
        conditions=tuple(_condition(autoscaler, kind, *words, now) for kind, words in conditions.items()),
        current_metrics=tuple(each.status for each in proposals if each.status is not None),
        current_replicas=(target.status.replicas or 0) if target is not None else autoscaler.status.current_replicas,
        desired_replicas=wanted if wanted is not None else autoscaler.status.desired_replicas,
        last_scale_time=to_seconds(now.wall) if scales else autoscaler.status.last_scale_time,
        observed_generation=autoscaler.metadata.generation,
    )
    if status_now != autoscaler.status:
        writes.append(UpdateStatus(msgspec.structs.replace(autoscaler, status=status_now)))
    return Plan(tuple(writes), tuple(notes))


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
    """Remembers one autoscaler's past, with monotonic seconds.

    ``replicas``: asked for at the last look. ``proposals``: what the metrics asked for. ``changes``: by how much the
    number changed, whoever changed it.
    """

    replicas: int | None = None
    proposals: tuple[tuple[float, int], ...] = ()
    changes: tuple[tuple[float, int], ...] = ()

    def with_replicas(self, replicas: int, now: float) -> ScalingHistory:
        """Record the number that the workload asks for.

        The first one counts as a proposal: a new leader takes nothing away.
        """
        if self.replicas is None:
            return ScalingHistory(replicas, ((now, replicas),))
        if replicas == self.replicas:
            return self
        change = (now, replicas - self.replicas)
        return msgspec.structs.replace(self, replicas=replicas, changes=(*_recent(self.changes, now), change))

    def with_proposal(self, replicas: int, now: float) -> ScalingHistory:
        return msgspec.structs.replace(self, proposals=(*_recent(self.proposals, now), (now, replicas)))


def _recent(what: tuple[tuple[float, int], ...], now: float) -> tuple[tuple[float, int], ...]:
    return tuple(each for each in what if each[0] > now - _KEPT_SECONDS)


class ScalingStep(msgspec.Struct, frozen=True):
    """Holds the limited number of replicas.

    ``able``, ``limited``: reason and message of the conditions AbleToScale and ScalingLimited.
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
    remembered: ScalingHistory,
    now: float,
) -> ScalingStep:
    """Limit a proposal. ``up``, ``down``: complete rules (``autoscaling_rules.scaling_rules``)."""
    steady = _stabilized(current, proposal, up, down, remembered, now)
    able = _READY
    if steady != proposal:
        able = (
            ("ScaleUpStabilized", "recent recommendations were lower than current one, applying the lowest recent one")
            if proposal >= current
            else (
                "ScaleDownStabilized",
                "recent recommendations were higher than current one, applying the highest recent one",
            )
        )
    if steady > current:
        bound = max(current, _furthest(current, up, remembered, now, 1))
        if steady > min(bound, max_replicas):
            limited = (
                ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate")
                if bound < max_replicas
                else ("TooManyReplicas", "the desired replica count is more than the maximum replica count")
            )
            return ScalingStep(min(bound, max_replicas), able, limited)
    elif steady < current:
        bound = min(current, _furthest(current, down, remembered, now, -1))
        if steady < max(bound, min_replicas):
            limited = (
                ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate")
                if bound > min_replicas
                else ("TooFewReplicas", "the desired replica count is less than the minimum replica count")
            )
            return ScalingStep(max(bound, min_replicas), able, limited)
    return ScalingStep(steady, able, None)


def _stabilized(
    current: int, proposal: int, up: HPAScalingRules, down: HPAScalingRules, remembered: ScalingHistory, now: float
) -> int:
    lowest = min([proposal, *(count for at, count in remembered.proposals if at > now - _window(up))])
    highest = max([proposal, *(count for at, count in remembered.proposals if at > now - _window(down))])
    return min(max(current, lowest), highest)


def _furthest(current: int, rules: HPAScalingRules, remembered: ScalingHistory, now: float, sign: int) -> int:
    """Return where the policies let the number go in one direction, counted from what it was when their period
    began."""
    if rules.select_policy == "Disabled":
        return current
    reached = []
    for policy in rules.policies:
        began = current - sum(change for at, change in remembered.changes if at > now - policy.period_seconds)
        if policy.type == "Pods":
            reached.append(began + sign * policy.value)
        elif sign > 0:
            reached.append(-(-began * (100 + policy.value) // 100))  # rounded up
        else:
            reached.append(began * (100 - policy.value) // 100)
    most_change = max if (rules.select_policy != "Min") == (sign > 0) else min
    return max(0, most_change(reached))


def _window(rules: HPAScalingRules) -> int:
    return rules.stabilization_window_seconds or 0
