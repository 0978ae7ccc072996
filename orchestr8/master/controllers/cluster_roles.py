"""Restore the default roles and bindings, and compute aggregated roles.

A missing default is created; one that lacks rules, subjects or labels gets them back, and keeps whatever else it was
given. The annotation ``rbac.authorization.kubernetes.io/autoupdate: "false"`` leaves it to its owner.

Source: Kubernetes, "Using RBAC Authorization" (auto-reconciliation, aggregated ClusterRoles).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, TypeVar

from orchestr8.api.access.rbac import AUTOUPDATE, AggregationRule, ClusterRole, ClusterRoleBinding
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.master.batches import key_of
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.default_roles import BINDINGS, ROLES, aggregated, cluster_roles
from orchestr8.master.controllers.object_state import new_kinds_at
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, Update
from orchestr8.store.view import Change, View

K = TypeVar("K", ClusterRole, ClusterRoleBinding)
T = TypeVar("T")


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Plan one ClusterRole or ClusterRoleBinding."""
    default = ROLES.get(key.name) if key.kind == "ClusterRole" else BINDINGS.get(key.name)
    stored = view.stored(*key)
    if stored is None:
        if default is None:
            return NOTHING
        wake_at = new_kinds_at(view, now.wall)
        return Plan((Create(default),)) if wake_at is None else Plan(wake_at=wake_at)
    wanted: Any = stored.obj
    if default is not None and wanted.metadata.annotations.get(AUTOUPDATE) != "false":
        wanted = _whole_role(wanted, default) if isinstance(default, ClusterRole) else _whole_binding(wanted, default)
    if key.kind == "ClusterRole":
        wanted = aggregated(wanted, cluster_roles(view))
    return Plan((Update(wanted),)) if wanted != stored.obj else NOTHING


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind == "ClusterRole":
        yield change.key
        yield from _sums(view)
    elif change.key.name in BINDINGS:
        yield change.key


def all_keys(view: View) -> Iterable[Key]:
    return {*map(key_of, ROLES.values()), *map(key_of, BINDINGS.values()), *_sums(view)}


def _sums(view: View) -> Iterator[Key]:
    return (key_of(role) for role in view.list(ClusterRole) if role.aggregation_rule is not None)


def _whole_role(role: ClusterRole, default: ClusterRole) -> ClusterRole:
    role = _labelled(role, default)
    if default.aggregation_rule is None:
        return change(role, rules=_with(role.rules, default.rules))
    chosen = role.aggregation_rule.cluster_role_selectors if role.aggregation_rule is not None else ()
    chosen = _with(chosen, default.aggregation_rule.cluster_role_selectors)
    return change(role, aggregation_rule=AggregationRule(cluster_role_selectors=chosen))


def _whole_binding(binding: ClusterRoleBinding, default: ClusterRoleBinding) -> ClusterRoleBinding:
    if binding.role_ref != default.role_ref:  # made anew by somebody, to give another role
        return binding
    return change(_labelled(binding, default), subjects=_with(binding.subjects, default.subjects))


def _labelled(obj: K, default: K) -> K:
    return with_metadata(obj, labels={**default.metadata.labels, **obj.metadata.labels})


def _with(there: tuple[T, ...], wanted: tuple[T, ...]) -> tuple[T, ...]:
    return (*there, *(each for each in wanted if each not in there))
