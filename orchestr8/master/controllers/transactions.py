"""Turn a plan into transactions, adding preconditions, uids, timestamps and generations. Pure.

Objects that controllers create are subject to namespace limits, like those that users create. Controllers first check
whether a pod would be admitted at all (pod_admission.py) and report a rejection. ``within_namespace_limits`` then
truncates a plan that exceeds a quota, and charges the quotas in the same plan.

Every transaction requires that the reconciled object is unchanged, so a plan based on an old spec is recomputed.
Creations in a terminating or missing namespace are dropped. A plan that is too large for one transaction is split in
order, and each part must be safe on its own.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.api.apply.layout import layout_of
from orchestr8.api.apply.managers import FieldManager
from orchestr8.api.apply.updates import after_update
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.machinery import deletion
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import DeleteOptions, Object, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.jobs import Job
from orchestr8.master.policy import pod_admission
from orchestr8.master.policy.namespace_limits.quota_enforcement import QuotaCharges, has_limits, limit_violation
from orchestr8.master.state.batches import batches, key_of, put, unchanged
from orchestr8.store.command import ABSENT, PRESENT, Compare, Delete, Key, Put, Txn
from orchestr8.store.plan import Create, Plan, PlannedEvent, Remove, Update, UpdateQuota, UpdateStatus, Write
from orchestr8.store.view import View
from orchestr8.store.weight import weight_of
from orchestr8.util.clock import to_seconds
from orchestr8.util.names import NameGenerator

# One concurrently modified pod fails its whole transaction, so guarded writes are sent in smaller batches.
GUARDED_WRITES = 100
_MANAGER = "kube-controller-manager"  # the field manager name by which tools recognize controllers
_OVERHEAD_BYTES = 512  # keys and preconditions of one write
_REJECTED_RETRY_SECONDS = 10


class _Step(msgspec.Struct, frozen=True):
    compares: tuple[Compare, ...]
    write: Put | Delete


class _PodAdmission:
    """Admission for the new pods of one plan. Consecutive pods that differ only by name share one result."""

    def __init__(self, view: View, eviction_seconds: int) -> None:
        self._view = view
        self._eviction_seconds = eviction_seconds
        self._last: tuple[Pod, Pod] | None = None  # the last pod, without its name, before and after admission

    def apply(self, pod: Pod) -> Pod:
        nameless = with_metadata(pod, name="")
        if self._last is None or self._last[0] != nameless:
            self._last = nameless, pod_admission.apply_admission(nameless, self._view, self._eviction_seconds)
        return with_metadata(self._last[1], name=pod.metadata.name)


def transactions(
    view: View,
    subject: Key,
    plan: Plan,
    now: datetime,
    names: NameGenerator,
    eviction_seconds: int = limits.EVICTION_SECONDS,
) -> list[Txn]:
    """Return the transactions in the order in which they must be proposed.

    ``subject`` is the reconciled key. ``eviction_seconds`` is the cluster setting, applied to new pods.
    """
    return list(lazy_transactions(view, subject, plan, now, names, eviction_seconds))


def lazy_transactions(
    view: View, subject: Key, plan: Plan, now: datetime, names: NameGenerator, eviction_seconds: int
) -> Iterator[Txn]:
    """Like ``transactions``, but encode each one only when it is needed. A plan can encode to hundreds of megabytes."""
    guard = view.stored(*subject)
    first: tuple[Compare, ...] = (Compare(subject, guard.revision),) if guard is not None else ()
    first += tuple(unchanged(write.obj) for write in plan.writes if isinstance(write, UpdateQuota))
    max_cost = (limits.TXN_WRITES, limits.TXN_BYTES, GUARDED_WRITES)
    for part in batches(_steps(view, plan.writes, now, names, eviction_seconds), _cost, max_cost):
        compares = {compare.key: compare for compare in first}
        for step in part:
            compares.update({compare.key: compare for compare in step.compares})
        yield Txn(names.uid(), tuple(compares.values()), tuple(step.write for step in part))


def _cost(step: _Step) -> tuple[int, int, int]:
    """Return a step's share of the transaction limits: writes, weight and revision preconditions."""
    weight = weight_of(step.write.data) if isinstance(step.write, Put) else 0
    return 1, weight + _OVERHEAD_BYTES, int(any(compare.revision > 0 for compare in step.compares))


def _steps(
    view: View, writes: Iterable[Write], now: datetime, names: NameGenerator, eviction_seconds: int
) -> Iterator[_Step]:
    admission = _PodAdmission(view, eviction_seconds)
    for write in writes:
        if isinstance(write, Create):
            step = _create(view, admission.apply(write.obj) if isinstance(write.obj, Pod) else write.obj, now, names)
        elif isinstance(write, Remove):
            step = _remove(write, now)
        elif isinstance(write, UpdateQuota):
            step = _Step((), put(write.obj))
        else:
            step = _update(view, write, now)
        if step is not None:
            yield step


def _create(view: View, obj: Object, now: datetime, names: NameGenerator) -> _Step | None:
    compares: tuple[Compare, ...] = ()
    if obj.metadata.namespace:
        namespace = view.get(Namespace, "", obj.metadata.namespace)
        if namespace is None or namespace.metadata.deletion_timestamp is not None:
            return None
        compares = (Compare(key_of(namespace), PRESENT),)
    created = with_metadata(
        obj,
        uid=names.uid(),
        creation_timestamp=to_seconds(now),
        generation=1 if hasattr(obj, "spec") else None,
        resource_version=None,
    )
    if isinstance(created, Job):
        created = apply_defaults(created)  # its selector contains its uid
    key = key_of(created)
    return _Step((*compares, Compare(key, ABSENT)), put(created))


def _update(view: View, write: Update | UpdateStatus, now: datetime) -> _Step | None:
    obj = write.obj
    key = key_of(obj)
    stored = view.stored(*key)
    if stored is not None and stored.obj == obj:
        return None
    if deletion.is_finished(obj):
        return _Step((unchanged(obj),), Delete(key))
    meta = obj.metadata
    if stored is not None and meta.generation is not None and _spec(stored.obj) != _spec(obj):
        obj = with_metadata(obj, generation=meta.generation + 1)
    if stored is not None and meta.managed_fields and isinstance(write, Update):
        obj = _update_managed_fields(stored.obj, obj, write.subresource, now)
    return _Step((unchanged(obj),), put(obj))


def _update_managed_fields(old: Any, new: Any, subresource: str, now: datetime) -> Any:
    """Return ``new`` with updated managedFields: the controller takes ownership of the fields that it changed."""
    writer = FieldManager(manager=_MANAGER, api_version=new.api_version, subresource=subresource, now=to_seconds(now))
    kind, entries = kinds.by_name(kinds.name_of(new)), new.metadata.managed_fields
    return with_metadata(new, managed_fields=after_update(kind, layout_of(kind.cls), old, new, entries, writer))


def _remove(write: Remove, now: datetime) -> _Step | None:
    obj = write.obj
    options = DeleteOptions(grace_period_seconds=write.grace_period_seconds, propagation_policy=write.propagation)
    outcome = deletion.delete(obj, options, now)
    if isinstance(outcome, deletion.RemoveNow):
        return _Step((unchanged(obj),), Delete(key_of(obj)))
    if outcome.obj == obj:
        return None
    return _Step((unchanged(obj),), put(outcome.obj))


def _spec(obj: Object) -> Any:
    return getattr(obj, "spec", None)


def within_namespace_limits(view: View, subject: Key, plan: Plan, now: datetime) -> Plan:
    """Drop the first rejected creation and all later ones from ``plan``, because they may depend on it.

    ``subject`` is the reconciled key.
    """
    namespaces = {write.obj.metadata.namespace for write in plan.writes if isinstance(write, Create)}
    if not any(has_limits(view, namespace) for namespace in namespaces):
        return plan
    ledger = QuotaCharges(view)
    writes: list[Write] = []
    rejection = ""
    for write in plan.writes:
        if isinstance(write, Create):
            admitted = pod_admission.apply_admission(write.obj, view) if isinstance(write.obj, Pod) else write.obj
            rejection = rejection or limit_violation(view, admitted, ledger)
            if rejection:
                continue
        writes.append(write)
    charged = tuple(map(UpdateQuota, ledger.charged_quotas))
    if not rejection:
        return msgspec.structs.replace(plan, writes=(*charged, *writes))
    stored = view.stored(*subject)
    events = (
        (PlannedEvent(stored.obj, "Warning", "FailedCreate", f"Error creating: {rejection}"),)
        if stored is not None
        else ()
    )
    retry_at = now + timedelta(seconds=_REJECTED_RETRY_SECONDS)
    return msgspec.structs.replace(
        plan,
        writes=(*charged, *writes),
        events=(*(event for event in plan.events if event.reason != "SuccessfulCreate"), *events),
        wake_at=min(retry_at, plan.wake_at or retry_at),
    )
