"""Restore the default roles and bindings, and compute aggregated roles.

A missing default is created. Missing rules, subjects and labels are restored, and additions are kept. The annotation
``rbac.authorization.kubernetes.io/autoupdate: "false"`` disables this for one object.

Source: Kubernetes, "Using RBAC Authorization" (auto-reconciliation, aggregated ClusterRoles).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, TypeVar

from orchestr8.api.access.rbac import AUTOUPDATE, AggregationRule, ClusterRole, ClusterRoleBinding
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cluster.default_roles import BINDINGS, ROLES, aggregated, cluster_roles
from orchestr8.master.state.batches import key_of
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, Update
from orchestr8.store.view import Change, View

K = TypeVar("K", ClusterRole, ClusterRoleBinding)
T = TypeVar("T")


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one ClusterRole or ClusterRoleBinding."""
    default = ROLES.get(key.name) if key.kind == "ClusterRole" else BINDINGS.get(key.name)
    stored = view.stored(*key)
    if stored is None:
        if default is None:
            return NOTHING
        return Plan((Create(default),))
    desired: Any = stored.obj
    if default is not None and desired.metadata.annotations.get(AUTOUPDATE) != "false":
        desired = (
            _restore_role(desired, default) if isinstance(default, ClusterRole) else _restore_binding(desired, default)
        )
    if key.kind == "ClusterRole":
        desired = aggregated(desired, cluster_roles(view))
    return Plan((Update(desired),)) if desired != stored.obj else NOTHING


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind == "ClusterRole":
        yield change.key
        yield from _aggregated_role_keys(view)
    elif change.key.name in BINDINGS:
        yield change.key


def all_keys(view: View) -> Iterable[Key]:
    return dict.fromkeys((*map(key_of, ROLES.values()), *map(key_of, BINDINGS.values()), *_aggregated_role_keys(view)))


def _aggregated_role_keys(view: View) -> Iterator[Key]:
    return (key_of(role) for role in view.list(ClusterRole) if role.aggregation_rule is not None)


def _restore_role(role: ClusterRole, default: ClusterRole) -> ClusterRole:
    role = _with_default_labels(role, default)
    if default.aggregation_rule is None:
        return change(role, rules=_append_missing(role.rules, default.rules))
    role_selectors = role.aggregation_rule.cluster_role_selectors if role.aggregation_rule is not None else ()
    role_selectors = _append_missing(role_selectors, default.aggregation_rule.cluster_role_selectors)
    return change(role, aggregation_rule=AggregationRule(cluster_role_selectors=role_selectors))


def _restore_binding(binding: ClusterRoleBinding, default: ClusterRoleBinding) -> ClusterRoleBinding:
    if binding.role_ref != default.role_ref:  # a user re-created the binding to grant another role
        return binding
    return change(_with_default_labels(binding, default), subjects=_append_missing(binding.subjects, default.subjects))


def _with_default_labels(obj: K, default: K) -> K:
    return with_metadata(obj, labels={**default.metadata.labels, **obj.metadata.labels})


def _append_missing(existing: tuple[T, ...], desired: tuple[T, ...]) -> tuple[T, ...]:
    return (*existing, *(each for each in desired if each not in existing))
