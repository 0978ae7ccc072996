"""Compute how much of a ResourceQuota an object uses, keyed by the quota's resource names. Pure.

Source: Kubernetes, "Resource Quotas".
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from functools import lru_cache

from orchestr8.api import kinds
from orchestr8.api.cluster import resource_quota
from orchestr8.api.cluster.resource_quota import ResourceQuota, ScopedResourceSelectorRequirement
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.custom.object import CustomObject, kind_name
from orchestr8.api.devices.claims import CLAIM_DEVICES_MAX, ResourceClaim
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import Object
from orchestr8.api.network.service import Service
from orchestr8.api.pods import resources as pod_resources
from orchestr8.api.pods.placement import Affinity, PodAffinityTerm
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.resources import qos_class
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.growth import allocated_size
from orchestr8.api.storage.volume import class_of
from orchestr8.store.view import View

_ONE = 10**9
_CLASS_SUFFIX = ".storageclass.storage.k8s.io/"
_DEVICES_SUFFIX = ".deviceclass.resource.k8s.io/devices"
# Object count resource names: the generic ``count/...`` form, and the short form that some kinds have.
_COUNT_NAMES = {
    kind.cls: f"count/{kind.plural}" + (f".{kind.group}" if kind.group else "")
    for kind in kinds.KINDS
    if kind.namespaced and kind.stored
}
_SHORT_COUNT_NAMES = {
    kind.cls: resource_quota.SHORT_COUNTS[kind.kind] for kind in kinds.KINDS if kind.kind in resource_quota.SHORT_COUNTS
}
_CLASS_BY_COUNT_NAME = {name: cls for names in (_COUNT_NAMES, _SHORT_COUNT_NAMES) for cls, name in names.items()}


def total_usage(view: View, quota: ResourceQuota, now: datetime | None = None) -> dict[str, int]:
    """Return the total ``usage_of`` all objects in the quota's namespace.

    If ``now`` is given, terminating pods that are overdue at that time are not counted.
    """
    total = dict.fromkeys(quota.spec.hard, 0)
    for cls in {_class_using(name) for name in quota.spec.hard} - {None}:
        for obj in view.list(cls, quota.metadata.namespace):  # type: ignore[arg-type]
            pod_resources.add(total, usage_of(view, quota, obj, now))
    for name in total:
        if kind := _custom_kind(view, name):
            total[name] = _ONE * len(view.stored_list(kind, quota.metadata.namespace))
    return total


def usage_of(view: View, quota: ResourceQuota, obj: Object, now: datetime | None = None) -> dict[str, int]:
    """Return the usage by ``obj`` of the resources that the quota limits, in units of 10^-9."""
    if not applies_to(quota, obj):
        return {}
    hard = quota.spec.hard
    if isinstance(obj, CustomObject):
        return {name: _ONE for name in hard if _custom_kind(view, name) == kinds.name_of(obj)}
    return {name: amount for name, amount in _amounts(obj, hard, now) if name in hard}


def applies_to(quota: ResourceQuota, obj: Object) -> bool:
    """Return whether the quota applies to the object; a quota with scopes only applies to some pods."""
    spec = quota.spec
    expressions = spec.scope_selector.match_expressions if spec.scope_selector is not None else ()
    if not spec.scopes and not expressions:
        return True
    scopes = (
        *(ScopedResourceSelectorRequirement(scope_name=name, operator="Exists") for name in spec.scopes),
        *expressions,
    )
    return isinstance(obj, Pod) and all(_in_scope(each, obj) for each in scopes)


def is_overdue(pod: Pod, now: datetime) -> bool:
    """Return whether a terminating pod should have been removed by now.

    Its node is not responding, and the pod must not block its replacement.
    """
    return (end := stops_counting_at(pod)) is not None and end <= now


def stops_counting_at(pod: Pod) -> datetime | None:
    """Return when a terminating pod stops counting against quotas."""
    meta = pod.metadata
    if meta.deletion_timestamp is None or meta.deletion_grace_period_seconds is None:
        return None
    return meta.deletion_timestamp + timedelta(seconds=meta.deletion_grace_period_seconds)


def _class_using(resource: str) -> type[Object] | None:
    """Return the class of the objects that use the resource."""
    if resource in _CLASS_BY_COUNT_NAME:
        return _CLASS_BY_COUNT_NAME[resource]
    if resource.startswith("services."):
        return Service
    if resource == "requests.storage" or _CLASS_SUFFIX in resource:
        return PersistentVolumeClaim
    if resource.endswith(_DEVICES_SUFFIX):
        return ResourceClaim
    return None if resource.startswith("count/") else Pod


def _custom_kind(view: View, resource: str) -> str:
    """Return the stored name of the custom kind that ``count/PLURAL.GROUP`` counts, or "" for other resources.

    The kind's definition is named PLURAL.GROUP.
    """
    name = resource.removeprefix("count/")
    if resource in _CLASS_BY_COUNT_NAME or name == resource:
        return ""
    definition = view.get(CustomResourceDefinition, "", name)
    return kind_name(definition.status.accepted_names.kind, f"{definition.spec.group}/") if definition else ""


def _amounts(obj: Object, names: Iterable[str], now: datetime | None) -> Iterator[tuple[str, int]]:
    if (name := _COUNT_NAMES.get(type(obj))) is not None:
        yield name, _ONE
    if isinstance(obj, Pod):
        if not obj.has_finished and (now is None or not is_overdue(obj, now)):
            yield from _pod_amounts(obj, names)
        return
    if (name := _SHORT_COUNT_NAMES.get(type(obj))) is not None:
        yield name, _ONE
    if isinstance(obj, Service):
        yield from _service_amounts(obj)
    elif isinstance(obj, PersistentVolumeClaim):
        size = quantity.nanos(allocated_size(obj))
        yield "requests.storage", size
        if storage_class := class_of(obj):
            yield f"{storage_class}{_CLASS_SUFFIX}requests.storage", size
            yield f"{storage_class}{_CLASS_SUFFIX}persistentvolumeclaims", _ONE
    elif isinstance(obj, ResourceClaim):
        yield from _device_amounts(obj)


def _device_amounts(claim: ResourceClaim) -> Iterable[tuple[str, int]]:
    """Return the maximum number of devices of each class that the claim can get, over all its alternatives."""
    total: Counter[str] = Counter()
    for request in claim.spec.devices.requests:
        maximum: Counter[str] = Counter()
        for alternative in (request.exactly,) if request.exactly is not None else request.first_available:
            count = CLAIM_DEVICES_MAX if alternative.allocation_mode == "All" else alternative.count or 1
            maximum |= Counter({alternative.device_class_name + _DEVICES_SUFFIX: count * _ONE})
        total += maximum
    return total.items()


def _pod_amounts(pod: Pod, names: Iterable[str]) -> Iterator[tuple[str, int]]:
    """Yield only the amounts that the quota needs: there may be thousands of pods."""
    amounts: dict[str, Mapping[str, int]] = {}
    for name in names:
        which, resource = _parse_compute_name(name)
        if which and which not in amounts:
            amounts[which] = pod_resources.limits(pod.spec) if which == "limits" else pod_resources.requests(pod.spec)
        if resource == "pods":
            yield name, _ONE
        elif which and resource in amounts[which]:
            yield name, amounts[which][resource]


@lru_cache(maxsize=1_024)
def _parse_compute_name(name: str) -> tuple[str, str]:
    """Split a name: ``limits.cpu`` -> (limits, cpu); without a prefix it means requests."""
    which, _, resource = name.partition(".")
    if which in ("limits", "requests"):
        return which, resource
    return ("" if name in ("pods", "count/pods") else "requests"), name


def _service_amounts(service: Service) -> Iterator[tuple[str, int]]:
    spec = service.spec
    if spec.type == "LoadBalancer":
        yield "services.loadbalancers", _ONE
    if spec.type == "NodePort" or (spec.type == "LoadBalancer" and spec.allocate_load_balancer_node_ports is not False):
        yield "services.nodeports", _ONE * len(spec.ports)
    elif spec.type == "LoadBalancer":
        yield "services.nodeports", _ONE * sum(bool(port.node_port) for port in spec.ports)


def _affinity_terms(pod: Pod) -> Iterator[PodAffinityTerm]:
    affinity = pod.spec.affinity or Affinity()
    for rules in (affinity.pod_affinity, affinity.pod_anti_affinity):
        if rules is None:
            continue
        yield from rules.required_during_scheduling_ignored_during_execution
        yield from (each.pod_affinity_term for each in rules.preferred_during_scheduling_ignored_during_execution)


def _in_scope(scope: ScopedResourceSelectorRequirement, pod: Pod) -> bool:
    match scope.scope_name:
        case resource_quota.TERMINATING:
            return pod.spec.active_deadline_seconds is not None
        case resource_quota.NOT_TERMINATING:
            return pod.spec.active_deadline_seconds is None
        case resource_quota.BEST_EFFORT:
            return qos_class(pod) == "BestEffort"
        case resource_quota.NOT_BEST_EFFORT:
            return qos_class(pod) != "BestEffort"
        case resource_quota.CROSS_NAMESPACE:
            return any(term.namespaces or term.namespace_selector is not None for term in _affinity_terms(pod))
    name = pod.spec.priority_class_name or ""
    match scope.operator:
        case "In":
            return name in scope.values
        case "NotIn":
            return name not in scope.values
        case "DoesNotExist":
            return not name
    return bool(name)
