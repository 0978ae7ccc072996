"""LimitRange: bounds and defaults for the resources of individual pods, containers and claims.

Source: the Kubernetes API reference, "LimitRange".
"""

from __future__ import annotations

from itertools import combinations
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Quantity, about, always, change, empty
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.columns import CREATED_AT, NAME, name_and_creation
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.pods.container_validation import check_quantities
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

CONTAINER, POD, CLAIM = "Container", "Pod", "PersistentVolumeClaim"


class LimitRangeItem(ApiStruct, frozen=True, kw_only=True):
    """A LimitRangeItem sets limits and defaults by resource for all pods, containers or claims."""

    type: Annotated[str, about("Type of object to limit: Pod, Container or PersistentVolumeClaim.")] = always("")
    default: Annotated[dict[str, Quantity], about("Default limits for containers that set none.")] = {}
    default_request: Annotated[dict[str, Quantity], about("Default requests for containers that set none.")] = {}
    max: Annotated[dict[str, Quantity], about("Maximum amount of each resource.")] = {}
    max_limit_request_ratio: Annotated[
        dict[str, Quantity], about("Maximum ratio of limit to request for each resource.")
    ] = {}
    min: Annotated[dict[str, Quantity], about("Minimum amount of each resource.")] = {}


class LimitRangeSpec(ApiStruct, frozen=True, kw_only=True):
    """LimitRangeSpec lists the limits and defaults that a LimitRange sets."""

    limits: Annotated[tuple[LimitRangeItem, ...], about("Limits and defaults, one entry per type.")] = always(())


class LimitRange(Object, frozen=True, kw_only=True):
    """A LimitRange sets limits and defaults for what each pod, container and claim of a namespace requests."""

    api_version: str = always("v1")
    kind: str = always("LimitRange")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[LimitRangeSpec, about("Desired state.")] = empty(LimitRangeSpec)


def default_limit_range(limit_range: LimitRange) -> LimitRange:
    return change(limit_range, spec=change(limit_range.spec, limits=tuple(map(_default_item, limit_range.spec.limits))))


def _default_item(item: LimitRangeItem) -> LimitRangeItem:
    """Apply container defaults: the limit defaults to the maximum, and the request to the limit or the minimum."""
    if item.type != CONTAINER:
        return item
    limits = item.max | item.default
    return change(item, default=limits, default_request=item.min | limits | item.default_request)


def check_limit_range(errors: FieldErrors, limit_range: LimitRange) -> None:
    seen: set[str] = set()
    for index, item in enumerate(limit_range.spec.limits):
        path = f"spec.limits[{index}]"
        if not item.type:
            errors.required(f"{path}.type")
        elif item.type in seen:
            errors.duplicate(f"{path}.type", item.type)
        elif item.type not in (CLAIM, CONTAINER, POD) and ("/" not in item.type or syntax.qualified_name(item.type)):
            errors.not_supported(f"{path}.type", item.type, (CLAIM, CONTAINER, POD))
        seen.add(item.type)
        _check_item(errors, item, path)


def _check_item(errors: FieldErrors, item: LimitRangeItem, path: str) -> None:
    in_order = {"min": item.min, "defaultRequest": item.default_request, "default": item.default, "max": item.max}
    before = len(errors.causes)
    for field, amounts in (*in_order.items(), ("maxLimitRequestRatio", item.max_limit_request_ratio)):
        check_quantities(errors, amounts, f"{path}.{field}", signed=True)  # pods reject negative values
    if item.type == POD:
        for field in ("default", "defaultRequest"):
            if in_order[field]:
                errors.forbidden(f"{path}.{field}", "may not be specified when `type` is Pod")
    if item.type == CLAIM and not {"storage"} & (item.min.keys() | item.max.keys()):
        errors.required(f"{path}.limits", "either minimum or maximum storage value is required")
    if len(errors.causes) > before:
        return
    for (low, least), (high, most) in combinations(in_order.items(), 2):
        for name in sorted(least.keys() & most.keys()):
            if quantity.parse(least[name]) > quantity.parse(most[name]):
                why = f"{low} value {least[name]} is greater than {high} value {most[name]}"
                errors.invalid(f"{path}.{low}[{name}]", least[name], why)
    for name, ratio in item.max_limit_request_ratio.items():
        if quantity.parse(ratio) < 1:
            errors.invalid(f"{path}.maxLimitRequestRatio[{name}]", ratio, f"ratio {ratio} is less than 1")


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=LimitRange,
        short_names=("limits",),
        defaults=default_limit_range,
        validate=check_limit_range,
        columns=(NAME, CREATED_AT),
        row=name_and_creation,
    ),
)
