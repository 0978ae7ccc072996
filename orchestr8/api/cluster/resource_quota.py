"""ResourceQuota: limits on the total resources of a namespace. Source: the Kubernetes API reference."""

from __future__ import annotations

import datetime as dt
from typing import Annotated, ClassVar

from orchestr8.api.fields import ApiStruct, Quantity, about, always, empty
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.pods.container_validation import check_quantities
from orchestr8.api.validation.field_errors import FieldErrors

TERMINATING, NOT_TERMINATING = "Terminating", "NotTerminating"
BEST_EFFORT, NOT_BEST_EFFORT = "BestEffort", "NotBestEffort"
PRIORITY_CLASS = "PriorityClass"
CROSS_NAMESPACE = "CrossNamespacePodAffinity"
SCOPES = (BEST_EFFORT, CROSS_NAMESPACE, NOT_BEST_EFFORT, NOT_TERMINATING, PRIORITY_CLASS, TERMINATING)
# Kinds whose object count has a short name in addition to count/RESOURCE.GROUP.
SHORT_COUNTS = {
    "ConfigMap": "configmaps",
    "PersistentVolumeClaim": "persistentvolumeclaims",
    "ReplicationController": "replicationcontrollers",
    "ResourceQuota": "resourcequotas",
    "Secret": "secrets",
    "Service": "services",
}
# If a quota limits one of these resources, every container must specify it.
COMPUTE = ("cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory")


class ScopedResourceSelectorRequirement(ApiStruct, frozen=True, kw_only=True):
    """A ScopedResourceSelectorRequirement is one condition that a pod must meet to count towards a quota."""

    operator: Annotated[str, about("In, NotIn, Exists or DoesNotExist.")] = always("")
    scope_name: Annotated[
        str, about("(Not)Terminating, (Not)BestEffort, PriorityClass or CrossNamespacePodAffinity.")
    ] = always("")
    values: Annotated[tuple[str, ...], about("Names of priority classes, for In and NotIn.")] = ()


class ScopeSelector(ApiStruct, frozen=True, kw_only=True):
    """A ScopeSelector restricts a quota to the pods that meet all its requirements."""

    ATOMIC: ClassVar[bool] = True

    match_expressions: Annotated[
        tuple[ScopedResourceSelectorRequirement, ...], about("Requirements, all of which must be met.")
    ] = ()


class ResourceQuotaSpec(ApiStruct, frozen=True, kw_only=True):
    """ResourceQuotaSpec describes the limits of a ResourceQuota and the pods that they apply to."""

    hard: Annotated[
        dict[str, Quantity], about("Limits by resource name, such as pods, requests.cpu or count/jobs.batch.")
    ] = {}
    scope_selector: Annotated[ScopeSelector | None, about("Restricts the quota to the pods that it selects.")] = None
    scopes: Annotated[tuple[str, ...], about("Restricts the quota to pods that match all of these scopes.")] = ()


class ResourceQuotaStatus(ApiStruct, frozen=True, kw_only=True):
    """ResourceQuotaStatus describes the limits in effect and the current usage."""

    hard: Annotated[dict[str, Quantity], about("Limits currently in effect.")] = {}
    used: Annotated[dict[str, Quantity], about("Current usage of each limited resource.")] = {}


class ResourceQuota(Object, frozen=True, kw_only=True):
    """A ResourceQuota limits how many objects a namespace has and how much they request together."""

    api_version: str = always("v1")
    kind: str = always("ResourceQuota")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ResourceQuotaSpec, about("Desired state.")] = empty(ResourceQuotaSpec)
    status: Annotated[ResourceQuotaStatus, about("Observed state. Set by the system, not by users.")] = empty(
        ResourceQuotaStatus
    )


_INTEGER_RESOURCES = frozenset({"pods", "services.loadbalancers", "services.nodeports", *SHORT_COUNTS.values()})
_STORAGE = ("ephemeral-storage", "limits.ephemeral-storage", "requests.ephemeral-storage", "requests.storage")
_KNOWN = frozenset({*_INTEGER_RESOURCES, *_STORAGE, *COMPUTE})
_OPPOSITES = ((BEST_EFFORT, NOT_BEST_EFFORT), (TERMINATING, NOT_TERMINATING))


def check_resource_quota(errors: FieldErrors, quota: ResourceQuota) -> None:
    check_quantities(errors, quota.spec.hard, "spec.hard")
    for name, text in quota.spec.hard.items():
        path = f"spec.hard[{name}]"
        if "/" not in name and name not in _KNOWN and not name.removeprefix("requests.").startswith("hugepages-"):
            errors.invalid(path, name, "must be a standard resource for quota")
        is_count = name in _INTEGER_RESOURCES or name.startswith("count/") or name.endswith("/persistentvolumeclaims")
        if is_count and quantity.is_valid(text) and quantity.parse(text).denominator != 1:
            errors.invalid(path, text, "must be an integer")
    _check_scopes(errors, quota, quota.spec.scopes, "spec.scopes")
    if quota.spec.scope_selector is not None:
        path, requirements = "spec.scopeSelector.matchExpressions", quota.spec.scope_selector.match_expressions
        for index, each in enumerate(requirements):
            _check_requirement(errors, each, f"{path}[{index}]")
        _check_scopes(errors, quota, tuple(each.scope_name for each in requirements), path)


def check_resource_quota_update(errors: FieldErrors, old: ResourceQuota, new: ResourceQuota) -> None:
    if set(old.spec.scopes) != set(new.spec.scopes):
        errors.invalid("spec.scopes", new.spec.scopes, "field is immutable")
    if old.spec.scope_selector != new.spec.scope_selector:
        errors.invalid("spec.scopeSelector", new.spec.scope_selector, "field is immutable")


def _check_scopes(errors: FieldErrors, quota: ResourceQuota, scopes: tuple[str, ...], path: str) -> None:
    for scope in sorted(set(scopes)):
        errors.one_of(path, scope, SCOPES, optional=False)
        allowed = ("pods",) if scope == BEST_EFFORT else ("pods", *COMPUTE)
        if scope in SCOPES and (others := sorted((quota.spec.hard.keys() & _KNOWN) - set(allowed))):
            errors.invalid(path, scope, f"unsupported scope applied to resource {', '.join(others)}")
    for pair in _OPPOSITES:
        if set(pair) <= set(scopes):
            errors.invalid(path, scopes, f"conflicting scopes: {' and '.join(pair)}")


def _check_requirement(errors: FieldErrors, requirement: ScopedResourceSelectorRequirement, path: str) -> None:
    errors.one_of(f"{path}.operator", requirement.operator, ("DoesNotExist", "Exists", "In", "NotIn"), optional=False)
    if requirement.scope_name != PRIORITY_CLASS and requirement.operator != "Exists":
        errors.invalid(f"{path}.operator", requirement.operator, f"must be Exists for scope {requirement.scope_name}")
    if requirement.operator in ("In", "NotIn") and not requirement.values:
        errors.required(f"{path}.values", "must be at least one value when operator is In or NotIn")
    if requirement.operator in ("Exists", "DoesNotExist") and requirement.values:
        errors.invalid(f"{path}.values", requirement.values, "must be no value when operator is Exists or DoesNotExist")


def _resource_quota_row(quota: ResourceQuota, now: dt.datetime) -> list[Cell]:
    """Return the table row: usage and quota of each resource, with ``limits.*`` in a separate column."""
    bounds: tuple[list[str], list[str]] = ([], [])
    for name, quota_amount in sorted(quota.status.hard.items()):
        bounds[name.startswith("limits.")].append(f"{name}: {quota.status.used.get(name, '0')}/{quota_amount}")
    return [quota.metadata.name, *map(", ".join, bounds), age(quota.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=ResourceQuota,
        short_names=("quota",),
        subresources=(STATUS,),
        validate=check_resource_quota,
        validate_update=check_resource_quota_update,
        columns=(
            NAME,
            Column("Request", "Usage and quota of requests and object counts."),
            Column("Limit", "Usage and quota of limits."),
            AGE,
        ),
        row=_resource_quota_row,
    ),
)
