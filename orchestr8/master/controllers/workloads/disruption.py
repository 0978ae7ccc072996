"""Compute how many disruptions each PodDisruptionBudget allows, and maintain its status. Pure.

Eviction and preemption use these functions too. An eviction does not trust the stored status: it recounts, and writes
the remaining allowance in the transaction that deletes the pod. Two evictions that need the same last disruption
therefore cannot both commit.

Source: Kubernetes, "Specifying a Disruption Budget for your Application", "API-initiated Eviction", "Disruptions" (Pod
disruption conditions).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta

import msgspec

from orchestr8.api.machinery import selectors
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.disruption import PodDisruptionBudget
from orchestr8.master.controllers import Moment
from orchestr8.master.policy.disruption import DISRUPTION_SECONDS, allowed_condition, current_status
from orchestr8.master.state.batches import key_of
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, UpdateStatus
from orchestr8.store.view import Change, View


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one PodDisruptionBudget."""
    budget = view.get(PodDisruptionBudget, key.namespace, key.name)
    if budget is None:
        return NOTHING
    status = current_status(view, budget, now.wall)
    condition, before = (
        allowed_condition(status),
        allowed_condition(budget.status),
    )
    events: tuple[PlannedEvent, ...] = ()
    if condition is not None and condition.message and (before is None or before.message != condition.message):
        events = (PlannedEvent(budget, "Warning", "CalculateExpectedPodCountFailed", condition.message),)
    ends_at = (at + timedelta(seconds=DISRUPTION_SECONDS) for at in status.disrupted_pods.values())
    writes = (UpdateStatus(msgspec.structs.replace(budget, status=status)),) if status != budget.status else ()
    return Plan(writes, events, wake_at=min(ends_at, default=None))


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a changed budget, the budgets that select a changed pod, or all budgets in a workload's namespace."""
    if change.key.kind == "PodDisruptionBudget":
        yield change.key
        return
    budgets = view.list(PodDisruptionBudget, change.key.namespace)
    for budget in budgets:
        selector = selectors.from_object(budget.spec.selector)
        for stored in (change.before, change.after):
            if stored is not None and (not isinstance(stored.obj, Pod) or selector.matches(stored.obj.metadata.labels)):
                yield key_of(budget)


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for stored in view.stored_list("PodDisruptionBudget"))
