"""Read and change the sleep of a Deployment (api/workloads/sleep.py). Pure.

A sleeping Deployment keeps its spec and its ReplicaSet, which has no pods. Its replicas count as available, because
they start on demand, and tools such as Argo CD would otherwise wait for them forever.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable

from msgspec.structs import replace

from orchestr8.api.machinery.conditions import find_condition, replace_condition, transition_time
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.workloads.replicas import Deployment, DeploymentCondition, ReplicaSet
from orchestr8.api.workloads.sleep import ASLEEP, CANNOT_SLEEP, REASONS_WITHOUT_PODS, SLEEPING, WAKING
from orchestr8.master.state.object_state import pods_of
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds


def sleep_condition(obj: object) -> DeploymentCondition | None:
    return find_condition(obj, SLEEPING) if isinstance(obj, Deployment) else None


def sleep_reason(obj: object) -> str:
    """Return "" for anything but a Deployment that has been asked to sleep."""
    return (condition.reason or "") if (condition := sleep_condition(obj)) else ""


def is_asleep(obj: object) -> bool:
    """Return whether this is a Deployment that must have no pods."""
    return sleep_reason(obj) in REASONS_WITHOUT_PODS


def has_sleepers(view: View) -> bool:
    return any(sleep_reason(each) not in ("", CANNOT_SLEEP) for each in view.list(Deployment))


def has_sleep_changed(change: Change) -> bool:
    return sleep_reason(change.before and change.before.obj) != sleep_reason(change.after and change.after.obj)


def owning_deployment(view: View, obj: Object) -> Deployment | None:
    owner = controller_of(obj)
    found = view.get(Deployment, obj.metadata.namespace, owner.name) if owner and owner.kind == "Deployment" else None
    return found if found and owner and found.metadata.uid == owner.uid else None


def with_sleep(deployment: Deployment, reason: str, now: dt.datetime, message: str = "") -> Deployment:
    """Return the Deployment with this reason, or without the condition for ""."""
    old, status = sleep_condition(deployment), str(reason in REASONS_WITHOUT_PODS)
    # Times are whole seconds. Rounding up keeps a backup from just before the stop from counting as one after it.
    at = to_seconds(now) + dt.timedelta(seconds=reason == ASLEEP)
    new = DeploymentCondition(
        type=SLEEPING,
        status=status,
        reason=reason,
        message=message or None,
        last_transition_time=transition_time(old, status, at),
        last_update_time=at,
    )
    conditions = tuple(each for each in replace_condition(deployment.status.conditions, new) if reason or each != new)
    return replace(deployment, status=replace(deployment.status, conditions=conditions))


def woken(view: View, deployment: Deployment, now: dt.datetime) -> list[Object]:
    """Return the Deployment and its ReplicaSets as they begin to wake. Written together, they claim no absent pod."""
    waking = with_sleep(deployment, WAKING, now)
    if not is_asleep(deployment):
        return [waking]
    sets = [each for each in view.owned_by(deployment.metadata) if isinstance(each, ReplicaSet) and each.spec.replicas]
    emptied = (replace(each.status, replicas=0, ready_replicas=None, available_replicas=None) for each in sets)
    counts = dict.fromkeys(("replicas", "updated_replicas", "ready_replicas", "available_replicas"))
    return [
        replace(waking, status=replace(waking.status, **counts)),
        *(replace(each, status=status) for each, status in zip(sets, emptied, strict=True)),
    ]


def awaits_first_pod(view: View, deployment: Deployment | None) -> bool:
    """Return whether the Deployment sleeps, or has only just been woken."""
    is_waking = deployment is not None and sleep_reason(deployment) == WAKING and bool(deployment.spec.replicas)
    return is_asleep(deployment) or (deployment is not None and is_waking and not pods_of(view, deployment))


def claim_names(deployments: Iterable[Deployment]) -> set[str]:
    sources = (volume.persistent_volume_claim for each in deployments for volume in each.spec.template.spec.volumes)
    return {each.claim_name for each in sources if each is not None}


def asleep_since(view: View, namespace: str, claim: str) -> dt.datetime | None:
    """Return when the last pod of the claim's application stopped, if it sleeps."""
    sleepers = (each for each in view.list(Deployment, namespace) if sleep_reason(each) == ASLEEP)
    condition = next((sleep_condition(each) for each in sleepers if claim in claim_names([each])), None)
    return condition.last_update_time if condition else None
