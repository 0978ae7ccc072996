"""Define LimitRange: what single pods, containers and claims may ask for, and what they get when they ask for nothing.

Source: the Kubernetes API reference, "LimitRange".
"""

from __future__ import annotations

from itertools import combinations
from typing import Annotated

from orchestr8.api import quantity, syntax
from orchestr8.api.columns import CREATED_AT, NAME, name_and_creation
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Quantity, about, always, change, empty
from orchestr8.api.kind import Kind
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.pods.container_rules import check_quantities

CONTAINER, POD, CLAIM = "Container", "Pod", "PersistentVolumeClaim"


class LimitRangeItem(ApiStruct, frozen=True, kw_only=True):
    """A LimitRangeItem sets limits and defaults by resource for all pods, containers or claims."""

    type: Annotated[str, about("What the limits apply to: Pod, Container or PersistentVolumeClaim.")] = always("")
    default: Annotated[dict[str, Quantity], about("The limit of containers that set none.")] = {}
    default_request: Annotated[dict[str, Quantity], about("The request of containers that make none.")] = {}
    max: Annotated[dict[str, Quantity], about("The most that one may ask for.")] = {}
    max_limit_request_ratio: Annotated[
        dict[str, Quantity], about("How many times its request a limit may be at most.")
    ] = {}
    min: Annotated[dict[str, Quantity], about("The least that one must ask for.")] = {}


class LimitRangeSpec(ApiStruct, frozen=True, kw_only=True):
    """LimitRangeSpec lists the limits and defaults that a LimitRange sets."""

    limits: Annotated[tuple[LimitRangeItem, ...], about("Bounds, one entry for each sort of thing.")] = always(())


class LimitRange(Object, frozen=True, kw_only=True):
    """A LimitRange sets limits and defaults for what each pod, container and claim of a namespace requests."""

    api_version: str = always("v1")
    kind: str = always("LimitRange")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[LimitRangeSpec, about("Desired state.")] = empty(LimitRangeSpec)


def default_limit_range(limit_range: LimitRange) -> LimitRange:
    return change(limit_range, spec=change(limit_range.spec, limits=tuple(map(_default_item, limit_range.spec.limits))))


def _default_item(item: LimitRangeItem) -> LimitRangeItem:
    """Complete a container's defaults: its limit is the maximum, its request is the limit, or else the minimum."""
    if item.type != CONTAINER:
        return item
    limits = item.max | item.default
    return change(item, default=limits, default_request=item.min | limits | item.default_request)


def check_limit_range(errors: FieldErrors, limit_range: LimitRange) -> None:
    taken: set[str] = set()
    for index, item in enumerate(limit_range.spec.limits):
        path = f"spec.limits[{index}]"
        if not item.type:
            errors.required(f"{path}.type")
        elif item.type in taken:
            errors.duplicate(f"{path}.type", item.type)
        elif item.type not in (CLAIM, CONTAINER, POD) and ("/" not in item.type or syntax.qualified_name(item.type)):
            errors.not_supported(f"{path}.type", item.type, (CLAIM, CONTAINER, POD))
        taken.add(item.type)
        _check_item(errors, item, path)


def _check_item(errors: FieldErrors, item: LimitRangeItem, path: str) -> None:
    in_order = {"min": item.min, "defaultRequest": item.default_request, "default": item.default, "max": item.max}
    before = len(errors.causes)
    for field, amounts in (*in_order.items(), ("maxLimitRequestRatio", item.max_limit_request_ratio)):
        check_quantities(errors, amounts, f"{path}.{field}", signed=True)  # a pod that gets one is refused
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
