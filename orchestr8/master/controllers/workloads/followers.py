"""Give a Deployment's cron jobs and workers its image and variables once its rollout is complete. Pure.

This covers every way to change the Deployment, including a rollback. A version that never starts is not passed on.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from orchestr8.api.encoding import codec
from orchestr8.applications.followers import FOLLOWER_KINDS, FOLLOWS, is_up_to_date, updated_follower
from orchestr8.applications.objects import Document
from orchestr8.master.controllers import Moment
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Update
from orchestr8.store.view import Change, View

_MARK = FOLLOWS.encode()


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one follower."""
    if (stored := view.stored(key.kind, key.namespace, key.name)) is None:
        return NOTHING
    followed = view.stored("Deployment", key.namespace, stored.obj.metadata.labels.get(FOLLOWS, ""))
    if followed is None or FOLLOWS in followed.obj.metadata.labels:  # a cycle would never settle
        return NOTHING
    follower, deployment = codec.to_builtins(stored.obj), codec.to_builtins(followed.obj)
    if not _is_rolled_out(deployment) or is_up_to_date(follower, deployment):
        return NOTHING
    return Plan((Update(codec.from_builtins(key.kind, updated_follower(follower, deployment))),))


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.after is None:
        return
    if _MARK in change.after.json:
        yield change.key
    elif change.key.kind == "Deployment":
        yield from _followers(view, change.key.namespace)


def all_keys(view: View) -> Iterable[Key]:
    return _followers(view, None)


def _followers(view: View, namespace: str | None) -> list[Key]:
    return [each.key for kind in FOLLOWER_KINDS for each in view.stored_list(kind, namespace) if _MARK in each.json]


def _is_rolled_out(deployment: Document) -> bool:
    spec, status = deployment["spec"], deployment.get("status", {})
    counts = {status.get(each, 0) for each in ("replicas", "updatedReplicas", "availableReplicas")}
    is_observed = status.get("observedGeneration") == deployment["metadata"].get("generation")
    return is_observed and not spec.get("paused") and counts == {spec.get("replicas", 1)}
