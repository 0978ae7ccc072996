"""Compute how many pods each PodDisruptionBudget allows to be evicted. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta

import msgspec

from orchestr8.api import kinds
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.conditions import has_condition, replace_condition, transition_time
from orchestr8.api.meta import Condition, Object, controller_of
from orchestr8.api.pods.pod import Pod, PodCondition
from orchestr8.api.workloads.disruption import ALWAYS_ALLOW, PodDisruptionBudget, PodDisruptionBudgetStatus
from orchestr8.api.workloads.percentages import resolve_percentage
from orchestr8.errors import Cause, TooManyRequests
from orchestr8.master.state.object_state import is_active
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds

DISRUPTION_SECONDS = 120  # a pod in disruptedPods that was never deleted counts as healthy again after this time
SYNC_FAILED = "SyncFailed"
_ALLOWED = "DisruptionAllowed"
_TARGET = "DisruptionTarget"


def budgets_for(view: View, pod: Pod) -> list[PodDisruptionBudget]:
    """Return the budgets that protect the pod."""
    return [
        budget
        for budget in view.list(PodDisruptionBudget, pod.metadata.namespace)
        if selectors.from_object(budget.spec.selector).matches(pod.metadata.labels)
    ]


def current_status(view: View, budget: PodDisruptionBudget, now: datetime) -> PodDisruptionBudgetStatus:
    """Compute the budget's current status."""
    pods = view.matching(Pod, budget.metadata.namespace, selectors.from_object(budget.spec.selector))
    expected, desired, problem = _expected_and_desired(view, budget, pods)
    present = {pod.metadata.name for pod in pods if pod.metadata.deletion_timestamp is None}
    counted_since = now - timedelta(seconds=DISRUPTION_SECONDS)
    disrupted = {
        name: at for name, at in budget.status.disrupted_pods.items() if name in present and at > counted_since
    }
    healthy = sum(is_active(pod) and pod.is_ready and pod.metadata.name not in disrupted for pod in pods)
    status = msgspec.structs.replace(
        budget.status,
        current_healthy=healthy,
        desired_healthy=desired,
        disrupted_pods=disrupted,
        disruptions_allowed=max(0, healthy - desired) if expected > 0 and not problem else 0,
        expected_pods=expected,
        observed_generation=budget.metadata.generation,
    )
    return _with_allowed_condition(status, problem, now)


def spend_disruption(view: View, pod: Pod, now: datetime) -> tuple[PodDisruptionBudget, ...]:
    """Return the updated budgets to write with the eviction of ``pod``. Raises TooManyRequests.

    A pod that is not running or is terminating uses no budget. An unready pod uses none either, but can be evicted only
    while enough pods are ready.
    """
    if not is_active(pod) or pod.status.phase in (None, "Pending"):
        return ()
    spent: list[PodDisruptionBudget] = []
    for budget in budgets_for(view, pod):
        status = current_status(view, budget, now)
        if pod.is_ready:
            if status.disruptions_allowed == 0:
                raise _eviction_error(budget, status)
            remaining = msgspec.structs.replace(
                status, current_healthy=status.current_healthy - 1, disruptions_allowed=status.disruptions_allowed - 1
            )
            spent.append(msgspec.structs.replace(budget, status=_with_allowed_condition(remaining, "", now)))
        elif budget.spec.unhealthy_pod_eviction_policy != ALWAYS_ALLOW and (
            _problem(status) or status.current_healthy < status.desired_healthy
        ):
            raise _eviction_error(budget, status)
    return tuple(spent)


class EvictionAllowance(msgspec.Struct):
    """The evictions that all budgets currently allow.

    ``budgets_of_pod`` holds the budgets that select each pod, by (namespace, name). ``evictions_allowed`` is the number
    of evictions that each budget allows.
    """

    budgets_of_pod: dict[tuple[str, str], tuple[str, ...]] = {}
    evictions_allowed: dict[str, int] = {}


def eviction_allowance(view: View, now: datetime) -> EvictionAllowance:
    """Compute the allowance of all budgets."""
    allowance = EvictionAllowance()
    for budget in view.list(PodDisruptionBudget):
        meta = budget.metadata
        name = f"{meta.namespace}/{meta.name}"
        allowance.evictions_allowed[name] = current_status(view, budget, now).disruptions_allowed
        for pod in view.matching(Pod, meta.namespace, selectors.from_object(budget.spec.selector)):
            key = (meta.namespace, pod.metadata.name)
            allowance.budgets_of_pod[key] = (*allowance.budgets_of_pod.get(key, ()), name)
    return allowance


def _expected_and_desired(view: View, budget: PodDisruptionBudget, pods: Sequence[Pod]) -> tuple[int, int, str]:
    """Return (expected pods, desired healthy pods, error message or "")."""
    min_available, max_unavailable = budget.spec.min_available, budget.spec.max_unavailable
    if isinstance(min_available, int):
        return len(pods), min_available, ""
    if min_available is None and max_unavailable is None:
        return 0, 0, ""
    replicas: dict[str, int] = {}
    for pod in pods:
        if controller_of(pod) is None:
            continue
        workload = _scalable_owner(view, pod)
        if workload is None:
            return 0, 0, f"found no scalable controller for pod {pod.metadata.name}"
        replicas[workload.metadata.uid] = workload.spec.replicas or 0  # type: ignore[attr-defined]
    expected = sum(replicas.values())
    if min_available is not None:
        return expected, resolve_percentage(min_available, expected, up=True), ""
    return expected, max(0, expected - resolve_percentage(max_unavailable, expected, up=True)), ""


def _scalable_owner(view: View, pod: Pod) -> Object | None:
    """Return the pod's topmost scalable owner, such as the Deployment rather than its ReplicaSet."""
    scalable: Object | None = None
    below: Object = pod
    seen: set[str] = set()  # user-written owner references can form a cycle
    while (owner := controller_of(below)) is not None and owner.uid not in seen:
        seen.add(owner.uid)
        stored = view.stored(owner.kind, pod.metadata.namespace, owner.name)
        if stored is None or stored.obj.metadata.uid != owner.uid:
            break
        below = stored.obj
        if kinds.by_name(owner.kind).subresource("scale") is not None:
            scalable = below
    return scalable


def _with_allowed_condition(
    status: PodDisruptionBudgetStatus, problem: str, now: datetime
) -> PodDisruptionBudgetStatus:
    """Return the status with a matching DisruptionAllowed condition."""
    allowed = status.disruptions_allowed > 0
    reason = SYNC_FAILED if problem else "SufficientPods" if allowed else "InsufficientPods"
    before = allowed_condition(status)
    value = "True" if allowed else "False"
    condition = Condition(
        type=_ALLOWED,
        status=value,
        reason=reason,
        message=problem,
        observed_generation=status.observed_generation,
        last_transition_time=transition_time(before, value, to_seconds(now)),
    )
    return msgspec.structs.replace(status, conditions=replace_condition(status.conditions, condition))


def allowed_condition(status: PodDisruptionBudgetStatus) -> Condition | None:
    return next((each for each in status.conditions if each.type == _ALLOWED), None)


def _problem(status: PodDisruptionBudgetStatus) -> str:
    condition = allowed_condition(status)
    return condition.message if condition is not None else ""


def _eviction_error(budget: PodDisruptionBudget, status: PodDisruptionBudgetStatus) -> TooManyRequests:
    """Return the error that kubectl expects. It has no Retry-After, because kubectl retries every five seconds."""
    name = budget.metadata.name
    message = _problem(status) or (
        f"The disruption budget {name} needs {status.desired_healthy} healthy pods and has {status.current_healthy}"
        " currently"
    )
    return TooManyRequests(
        "Cannot evict pod as it would violate the pod's disruption budget.",
        retry_after_seconds=None,
        causes=(Cause("", message, "DisruptionBudget"),),
    )


def with_disruption_target(pod: Pod, reason: str, message: str, now: datetime) -> Pod:
    """Add the DisruptionTarget condition, unless the pod already has it or has finished."""
    is_marked = has_condition(pod, _TARGET)
    if is_marked or pod.has_finished:
        return pod
    target = PodCondition(
        type=_TARGET, status="True", reason=reason, message=message, last_transition_time=to_seconds(now)
    )
    return msgspec.structs.replace(
        pod, status=msgspec.structs.replace(pod.status, conditions=replace_condition(pod.status.conditions, target))
    )
