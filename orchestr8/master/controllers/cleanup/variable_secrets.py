"""Delete the earlier versions of an application's own Secret once no workload or revision refers to them. Pure.

The Secrets of an application that was deleted stay, like its claims.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta

from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.applications.variables import OWN_SECRET, VALUES_INFIX
from orchestr8.master.controllers import Moment
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Remove
from orchestr8.store.view import Change, View

_MARK = OWN_SECRET.encode()
_VALUES_MARK = VALUES_INFIX.encode()
_USERS = ("Deployment", "ReplicaSet", "Pod", "StatefulSet", "DaemonSet", "ControllerRevision", "Job", "CronJob")
_KEEP = timedelta(days=7)  # `revert` can bring back a Deployment of this age
_CHECK_INTERVAL = timedelta(hours=6)


def decide(view: View, key: Key, now: Moment) -> Plan:
    stored = view.stored(key.kind, key.namespace, key.name)
    if stored is None or OWN_SECRET not in (metadata := stored.obj.metadata).labels:
        return NOTHING
    is_old = now.wall - now.skipped - (metadata.creation_timestamp or now.wall) > _KEEP
    application = view.stored("Deployment", key.namespace, metadata.labels.get(APPLICATION_LABEL, ""))
    users = (each for kind in _USERS for each in view.stored_list(kind, key.namespace))
    # A Deployment that was created again without variables has not superseded the Secret.
    mark = _VALUES_MARK if _VALUES_MARK in key.name.encode() else _MARK
    is_superseded = application is not None and mark in application.json
    if is_old and is_superseded and not any(f'"{key.name}"'.encode() in each.json for each in users):
        return Plan((Remove(stored.obj),))
    return Plan((), wake_at=now.wall + _CHECK_INTERVAL)


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.before is None and change.after is not None and _MARK in change.after.json:
        yield change.key


def all_keys(view: View) -> Iterable[Key]:
    return [each.key for each in view.stored_list("Secret") if _MARK in each.json]
