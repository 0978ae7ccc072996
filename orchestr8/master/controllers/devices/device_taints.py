"""Evict pods whose devices have a NoExecute taint from a DeviceTaintRule, and report progress in the rule. Pure.

As with node taints, disruption budgets do not block the eviction. Source: Kubernetes, "Dynamic Resource Allocation".
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta

from orchestr8.api.devices.claims import DeviceToleration, ResourceClaim
from orchestr8.api.devices.slices import DeviceTaint, DeviceTaintRule
from orchestr8.api.devices.taints import selects, tolerates
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import find_condition, replace_condition, transition_time
from orchestr8.api.meta import Condition
from orchestr8.api.pods.pod import Pod
from orchestr8.master.controllers import Moment
from orchestr8.master.policy.disruption import with_disruption_target
from orchestr8.master.state.object_state import is_active
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Remove, UpdateStatus, Write
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds

WATCHED_KINDS = ("DeviceTaintRule", "ResourceClaim")
_IN_PROGRESS = "EvictionInProgress"
_REASON = "DeviceTaintManagerEviction"
_TOLERATED_SECONDS_MAX = 100 * 365 * 86_400  # keeps the eviction time within the range of datetime


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one DeviceTaintRule."""
    rule = view.get(DeviceTaintRule, "", key.name)
    if rule is None or rule.spec.taint.effect == "NoSchedule":
        return NOTHING
    evictions = _pods_to_evict(view, rule, now.wall)
    if rule.spec.taint.effect == "None":
        return Plan(_status(rule, "False", "NoEffect", f"NoExecute would evict {len(evictions)} pod(s).", now.wall))
    due = [pod for pod, at in evictions if at <= now.wall]
    if due:
        message = f"Device Taint manager: deleting due to NoExecute taint of DeviceTaintRule {key.name}"
        marked = (with_disruption_target(pod, "DeletionByDeviceTaintManager", message, now.wall) for pod in due)
        events = (PlannedEvent(pod, "Normal", _REASON, "Marking for deletion") for pod in due)
        return Plan(tuple(map(Remove, marked)), tuple(events), wake_at=now.wall)
    if evictions:
        writes = _status(rule, "True", "PodsPendingEviction", f"{len(evictions)} pod(s) need to be evicted.", now.wall)
        return Plan(writes, wake_at=min(at for _, at in evictions))
    return Plan(_status(rule, "False", "Completed", "No pod needs to be evicted.", now.wall))


def affected(changed: Change, view: View) -> Iterator[Key]:
    return all_keys(view)


def all_keys(view: View) -> Iterator[Key]:
    return (stored.key for stored in view.stored_list("DeviceTaintRule"))


def _pods_to_evict(view: View, rule: DeviceTaintRule, now: datetime) -> list[tuple[Pod, datetime]]:
    """Return the pods that a NoExecute taint evicts, each with its eviction time."""
    taint = change(rule.spec.taint, effect="NoExecute")
    since = taint.time_added or rule.metadata.creation_timestamp or now
    evictions: dict[str, tuple[Pod, datetime]] = {}
    for claim in view.list(ResourceClaim):
        results = claim.status.allocation.devices.results if claim.status.allocation is not None else ()
        tainted = (each for each in results if selects(rule, (each.driver, each.pool, each.device)))
        limits = [seconds for each in tainted if (seconds := _tolerated_seconds(each.tolerations, taint)) is not None]
        for user in claim.status.reserved_for if limits else ():
            pod, at = view.get(Pod, claim.metadata.namespace, user.name), since + timedelta(seconds=min(limits))
            is_user = pod is not None and pod.metadata.uid == user.uid
            if (
                pod is not None
                and is_user
                and is_active(pod)
                and (user.uid not in evictions or at < evictions[user.uid][1])
            ):
                evictions[user.uid] = (pod, at)
    return list(evictions.values())


def _tolerated_seconds(tolerations: tuple[DeviceToleration, ...], taint: DeviceTaint) -> int | None:
    """Return how long the taint is tolerated, or None for indefinitely."""
    given = [each.toleration_seconds for each in tolerations if tolerates(each, taint)]
    if None in given:
        return None
    return min(max(0, min((each for each in given if each is not None), default=0)), _TOLERATED_SECONDS_MAX)


def _status(rule: DeviceTaintRule, status: str, reason: str, message: str, now: datetime) -> tuple[Write, ...]:
    before = find_condition(rule, _IN_PROGRESS)
    condition = Condition(
        type=_IN_PROGRESS,
        status=status,
        reason=reason,
        message=message,
        observed_generation=rule.metadata.generation,
        last_transition_time=transition_time(before, status, to_seconds(now)),
    )
    conditions = replace_condition(rule.status.conditions, condition)
    return (
        () if condition == before else (UpdateStatus(change(rule, status=change(rule.status, conditions=conditions))),)
    )
