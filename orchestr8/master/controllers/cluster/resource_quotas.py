"""Recompute the usage of ResourceQuotas when an object is created, deleted or resized. Pure.

New objects are charged by the write that creates them (master/policy/namespace_limits/quota_enforcement.py). This
controller releases the usage of deleted objects, and counts objects that existed before the quota.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from orchestr8.api.cluster.resource_quota import ResourceQuota
from orchestr8.api.meta import Object
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.master.controllers import Moment
from orchestr8.master.policy.namespace_limits.quota_enforcement import quota_status
from orchestr8.master.policy.namespace_limits.quota_usage import stops_counting_at, total_usage
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, UpdateStatus
from orchestr8.store.view import Change, View


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one ResourceQuota."""
    quota = view.get(ResourceQuota, key.namespace, key.name)
    if quota is None:
        return NOTHING
    counted = msgspec.structs.replace(quota, status=quota_status(quota, total_usage(view, quota, now.wall)))
    expiries = filter(None, map(stops_counting_at, view.list(Pod, key.namespace)))
    wake_at = min((due for due in expiries if due > now.wall), default=None)
    return Plan((UpdateStatus(counted),) if counted != quota else (), wake_at=wake_at)


def affected(change: Change, view: View) -> Iterable[Key]:
    """Return the quotas of the namespace in which an object was created, deleted or possibly resized."""
    if (
        change.before is not None
        and change.after is not None
        and _usage_inputs(change.before.obj) == _usage_inputs(change.after.obj)
    ):
        return ()
    return (stored.key for stored in view.stored_list("ResourceQuota", change.key.namespace))


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for stored in view.stored_list("ResourceQuota"))


def _usage_inputs(obj: Object) -> tuple[Any, ...]:
    """Return the fields that determine the object's quota usage."""
    match obj:
        case Pod():
            return obj.spec, obj.has_finished, obj.metadata.deletion_timestamp
        case PersistentVolumeClaim():
            return obj.spec, obj.status.allocated_resources
        case Service():
            return (obj.spec,)
        case ResourceQuota():
            return obj.spec, obj.status
    return ()
