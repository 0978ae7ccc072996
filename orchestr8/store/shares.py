"""Each namespace's share of the store, in bytes and in objects. Pure.

A namespace may use a percentage of the space that the other namespaces and a reserve leave. One namespace can therefore
use most of an empty store, but never the last of it. Only system objects may use the reserve.

The state machine does not know about shares, so masters of all versions compute the same state. The leader checks
writes before it appends them (raft/share_admission.py).

A namespace that was already too large when shares were introduced has a baseline, and may stay at that size plus a
margin. Otherwise it could not replace its pods. Shares apply only once a leader has recorded the baselines.
"""

from __future__ import annotations

import contextlib
from typing import NamedTuple

import msgspec

from orchestr8 import limits
from orchestr8.api.cluster import settings
from orchestr8.api.cluster.store_settings import SHARE_FIELD
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.store.command import Key
from orchestr8.store.index import NO_USAGE, Usage
from orchestr8.store.view import View

BASELINES = Key("ConfigMap", "kube-system", "orchestr8-store-baselines")
SYSTEM_NAMESPACES = frozenset({"", "kube-system", "kube-node-lease"})  # "" holds the cluster-scoped objects
CHANGE_SETTING = f"an administrator can raise {SHARE_FIELD} with: orchestr8 edit clustersettings cluster"
_INITIAL_NAMESPACES = SYSTEM_NAMESPACES | {"default", "kube-public"}
_DEFAULT_PERCENT = 85
_SINGLE_NAMESPACE_PERCENT = 97  # reached only after `status` has warned that the store is 90% full
_RESERVE_PARTS = 16  # the reserve is a sixteenth of the store
_BASELINE_MARGIN = Usage(objects=100, bytes=limits.MIB)  # in addition to a tenth, for the surge of a rollout
_BASELINES_MAX = 5_000  # fits in a ConfigMap


class _Baseline(msgspec.Struct, frozen=True):
    """A namespace's usage when shares were introduced. Masters of different versions read it, so never change it."""

    uid: str
    objects: int
    bytes: int


class Share(NamedTuple):
    """The limits of a namespace. Small updates may exceed ``limit`` up to ``update_limit``."""

    limit: Usage
    update_limit: Usage


def are_enforced(view: View) -> bool:
    """Return whether shares apply. They do not until a version with shares has led the cluster."""
    return view.stored(*BASELINES) is not None


def share_of(view: View, namespace: str) -> Share:
    """Return the current limits of a namespace that is not in SYSTEM_NAMESPACES."""
    used, total, percent = view.usage(namespace), view.total_usage, _percent(view)
    baseline = _baseline(view, namespace)
    limit, update_limit = [], []
    for index, capacity in enumerate(view.capacity):
        reserve = capacity // _RESERVE_PARTS
        available = max(0, capacity - reserve - (total[index] - used[index]))
        share = available * percent // 100
        if baseline is not None:
            with_margin = baseline[index] * 11 // 10 + _BASELINE_MARGIN[index]
            share = max(share, baseline[index], min(with_margin, available + reserve // 2))
        limit.append(share)
        update_limit.append(max(share, min(share + reserve, (share + available) // 2)))
    return Share(Usage(*limit), Usage(*update_limit))


def growth_problem(view: View, namespace: str, growth: Usage, *, is_small_update: bool = False) -> str:
    """Return why the namespace may not grow by this much, or ""."""
    if namespace in SYSTEM_NAMESPACES or not are_enforced(view):
        return ""
    used, share = view.usage(namespace), share_of(view, namespace)
    limit = share.update_limit if is_small_update else share.limit
    if growth.bytes > 0 and used.bytes + growth.bytes > limit.bytes:
        amounts = f"{format_bytes(used.bytes)} of {format_bytes(share.limit.bytes)}"
    elif growth.objects > 0 and used.objects + growth.objects > limit.objects:
        amounts = f"{used.objects} of {share.limit.objects} objects"
    else:
        return ""
    return (
        f"namespace {namespace} would exceed its share of the store ({amounts} used): delete or shrink objects, or "
        f"{CHANGE_SETTING}"
    )


def used_fraction(view: View, namespace: str, growth: Usage = NO_USAGE) -> float:
    """Return how much of its share the namespace uses after ``growth``, in bytes or in objects, whichever is more."""
    if namespace in SYSTEM_NAMESPACES:
        return 0.0
    used, limit = view.usage(namespace).plus(*growth), share_of(view, namespace).limit
    return max(used.objects / max(1, limit.objects), used.bytes / max(1, limit.bytes))


def format_bytes(size: int) -> str:
    return f"{size / limits.MIB:.1f} MiB"


def new_baselines(view: View) -> ConfigMap:
    """Return the record of the namespaces that are above or close to their share. It is written once per cluster."""
    large = [each.metadata for each in view.list(Namespace) if used_fraction(view, each.metadata.name) > 0.9]
    large.sort(key=lambda meta: -view.usage(meta.name).bytes)
    data = {
        meta.name: msgspec.json.encode(_Baseline(meta.uid, *view.usage(meta.name))).decode()
        for meta in large[:_BASELINES_MAX]
    }
    return ConfigMap(metadata=ObjectMeta(name=BASELINES.name, namespace=BASELINES.namespace), data=data)


def _baseline(view: View, namespace: str) -> Usage | None:
    record = view.get(ConfigMap, BASELINES.namespace, BASELINES.name)
    if record is not None and namespace in record.data:
        with contextlib.suppress(msgspec.MsgspecError):
            baseline = msgspec.json.decode(record.data[namespace], type=_Baseline)
            current = view.get(Namespace, "", namespace)
            if current is not None and current.metadata.uid == baseline.uid:
                return Usage(baseline.objects, baseline.bytes)
    return None


def _percent(view: View) -> int:
    store = (view.get(settings.ClusterSettings, "", settings.NAME) or settings.DEFAULTS).spec.store
    if store.namespace_share_percent is not None:
        return store.namespace_share_percent
    return (
        _DEFAULT_PERCENT if view.derived(frozenset({"Namespace"}), _has_added_namespaces) else _SINGLE_NAMESPACE_PERCENT
    )


def _has_added_namespaces(view: View) -> bool:
    return any(each.name not in _INITIAL_NAMESPACES for each in view.stored_list("Namespace"))
