"""Defaults, validation and table columns for HorizontalPodAutoscaler."""

from __future__ import annotations

import datetime as dt
from typing import Any

from orchestr8.api.fields import change, fill
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.columns import AGE, NAME, NONE, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_selector
from orchestr8.api.workloads.autoscaling import (
    CrossVersionObjectReference,
    HorizontalPodAutoscaler,
    HorizontalPodAutoscalerBehavior,
    HPAScalingPolicy,
    HPAScalingRules,
    MetricIdentifier,
    MetricSpec,
    MetricStatus,
    MetricTarget,
    MetricValueStatus,
    ResourceMetricSource,
)

_TARGET_PERCENT = 80
_DOUBLE = HPAScalingPolicy(type="Percent", value=100, period_seconds=15)
_FOUR_MORE = HPAScalingPolicy(type="Pods", value=4, period_seconds=15)
_STABLE_DOWN_SECONDS = 300


def default_autoscaler(autoscaler: HorizontalPodAutoscaler) -> HorizontalPodAutoscaler:
    spec = fill(autoscaler.spec, min_replicas=1)
    if not spec.metrics:
        target = MetricTarget(type="Utilization", average_utilization=_TARGET_PERCENT)
        cpu = MetricSpec(type="Resource", resource=ResourceMetricSource(name="cpu", target=target))
        spec = change(spec, metrics=(cpu,))
    if spec.behavior is not None:
        up, down = scaling_rules(spec.behavior)
        specified = spec.behavior.scale_down or HPAScalingRules()  # Kubernetes applies this default without storing it
        down = change(down, stabilization_window_seconds=specified.stabilization_window_seconds)
        spec = change(spec, behavior=change(spec.behavior, scale_up=up, scale_down=down))
    return change(autoscaler, spec=spec)


def scaling_rules(behavior: HorizontalPodAutoscalerBehavior | None) -> tuple[HPAScalingRules, HPAScalingRules]:
    """Return the rules for scaling up and down, with defaults for anything that the user has not set."""
    behavior = behavior or HorizontalPodAutoscalerBehavior()
    up = fill(behavior.scale_up or HPAScalingRules(), select_policy="Max", stabilization_window_seconds=0)
    down = fill(
        behavior.scale_down or HPAScalingRules(), select_policy="Max", stabilization_window_seconds=_STABLE_DOWN_SECONDS
    )
    if not up.policies:
        up = change(up, policies=(_FOUR_MORE, _DOUBLE))
    return up, change(down, policies=(_DOUBLE,)) if not down.policies else down


# By metric type: its field and its allowed targets.
_SOURCES = {
    "ContainerResource": ("containerResource", ("averageUtilization", "averageValue")),
    "External": ("external", ("averageValue", "value")),
    "Object": ("object", ("averageValue", "value")),
    "Pods": ("pods", ("averageValue",)),
    "Resource": ("resource", ("averageUtilization", "averageValue")),
}
_WINDOW_SECONDS_MAX = 3600
_PERIOD_SECONDS_MAX = 1800


def check_autoscaler(errors: FieldErrors, autoscaler: HorizontalPodAutoscaler) -> None:
    spec = autoscaler.spec
    errors.at_least("spec.minReplicas", spec.min_replicas, 1)
    if spec.max_replicas < 1:
        errors.invalid("spec.maxReplicas", spec.max_replicas, "must be greater than 0")
    elif spec.max_replicas < (spec.min_replicas or 1):
        errors.invalid("spec.maxReplicas", spec.max_replicas, "must be greater than or equal to `minReplicas`")
    _check_reference(errors, spec.scale_target_ref, "spec.scaleTargetRef")
    for index, metric in enumerate(spec.metrics):
        _check_metric(errors, metric, f"spec.metrics[{index}]")
    if spec.behavior is not None:
        _check_rules(errors, spec.behavior.scale_up, "spec.behavior.scaleUp")
        _check_rules(errors, spec.behavior.scale_down, "spec.behavior.scaleDown")


def _check_reference(errors: FieldErrors, reference: CrossVersionObjectReference, path: str) -> None:
    for field, value in (("kind", reference.kind), ("name", reference.name)):
        if not value:
            errors.required(f"{path}.{field}")


def _check_metric(errors: FieldErrors, metric: MetricSpec, path: str) -> None:
    sources = {
        "containerResource": metric.container_resource,
        "external": metric.external,
        "object": metric.object,
        "pods": metric.pods,
        "resource": metric.resource,
    }
    causes_before = len(errors.causes)
    errors.one_of(f"{path}.type", metric.type, _SOURCES, optional=False)
    if len(errors.causes) > causes_before:
        return
    name, amounts = _SOURCES[metric.type]
    for other, source in sources.items():
        if source is not None and other != name:
            errors.forbidden(f"{path}.{other}", f"must not be set for type {metric.type}")
    field_path = f"{path}.{name}"
    if sources[name] is None:
        errors.required(field_path, f"must be set for type {metric.type}")
    if metric.resource is not None:
        _check_resource(errors, metric.resource.name, f"{path}.resource.name")
        _check_target(errors, metric.resource.target, amounts, f"{path}.resource.target")
    if metric.container_resource is not None:
        if not metric.container_resource.container:
            errors.required(f"{path}.containerResource.container")
        _check_resource(errors, metric.container_resource.name, f"{path}.containerResource.name")
        _check_target(errors, metric.container_resource.target, amounts, f"{path}.containerResource.target")
    if metric.object is not None:
        _check_reference(errors, metric.object.described_object, f"{path}.object.describedObject")
    for field, each in (("pods", metric.pods), ("object", metric.object), ("external", metric.external)):
        if each is not None:
            _check_identifier(errors, each.metric, f"{path}.{field}.metric")
            _check_target(errors, each.target, amounts, f"{path}.{field}.target")


def _check_resource(errors: FieldErrors, name: str, path: str) -> None:
    if not name:
        errors.required(path, "must specify a resource name")


def _check_identifier(errors: FieldErrors, metric: MetricIdentifier, path: str) -> None:
    if not metric.name:
        errors.required(f"{path}.name")
    if metric.selector is not None:
        check_selector(errors, metric.selector, f"{path}.selector")


def _check_target(errors: FieldErrors, target: MetricTarget, allowed: tuple[str, ...], path: str) -> None:
    """Check that an ``allowed`` amount is set (exactly one for a resource) and that all amounts are positive."""
    errors.one_of(f"{path}.type", target.type, ("AverageValue", "Utilization", "Value"), optional=False)
    amounts = {
        "averageUtilization": target.average_utilization,
        "averageValue": target.average_value,
        "value": target.value,
    }
    set_amounts = {field: amount for field, amount in amounts.items() if amount is not None}
    names = " or ".join(allowed)
    if not set_amounts.keys() & set(allowed):
        errors.required(f"{path}.{next(iter(allowed))}", f"must set {names}")
    elif "averageUtilization" in allowed and set_amounts.keys() >= set(allowed):
        errors.forbidden(f"{path}.{next(iter(set_amounts))}", f"only one of {names} may be set")
    for field, amount in set_amounts.items():
        if isinstance(amount, str) and not quantity.is_valid(amount):
            errors.invalid(f"{path}.{field}", amount, "must be a quantity, such as 500m or 128Mi")
        elif (quantity.parse(amount) if isinstance(amount, str) else amount) <= 0:
            errors.invalid(f"{path}.{field}", amount, "must be greater than 0")


def _check_rules(errors: FieldErrors, rules: HPAScalingRules | None, path: str) -> None:
    if rules is None:
        return
    window = rules.stabilization_window_seconds
    errors.at_least(f"{path}.stabilizationWindowSeconds", window, 0)
    if window is not None and window > _WINDOW_SECONDS_MAX:
        why = f"must be less than or equal to {_WINDOW_SECONDS_MAX}"
        errors.invalid(f"{path}.stabilizationWindowSeconds", window, why)
    errors.one_of(f"{path}.selectPolicy", rules.select_policy, ("Disabled", "Max", "Min"))
    if rules.tolerance is not None and (not quantity.is_valid(rules.tolerance) or quantity.parse(rules.tolerance) < 0):
        errors.invalid(f"{path}.tolerance", rules.tolerance, "must be a quantity of 0 or more, such as 0.05")
    for index, policy in enumerate(rules.policies):
        item_path = f"{path}.policies[{index}]"
        errors.one_of(f"{item_path}.type", policy.type, ("Percent", "Pods"), optional=False)
        errors.at_least(f"{item_path}.value", policy.value, 1)
        errors.at_least(f"{item_path}.periodSeconds", policy.period_seconds, 1)
        if policy.period_seconds > _PERIOD_SECONDS_MAX:
            why = f"must be less than or equal to {_PERIOD_SECONDS_MAX}"
            errors.invalid(f"{item_path}.periodSeconds", policy.period_seconds, why)


def _autoscaler_row(autoscaler: HorizontalPodAutoscaler, now: dt.datetime) -> list[Cell]:
    spec, status = autoscaler.spec, autoscaler.status
    return [
        autoscaler.metadata.name,
        f"{spec.scale_target_ref.kind}/{spec.scale_target_ref.name}",
        _metrics_text(spec.metrics, status.current_metrics),
        "<unset>" if spec.min_replicas is None else str(spec.min_replicas),
        spec.max_replicas,
        status.current_replicas or 0,
        age(autoscaler.metadata.creation_timestamp, now),
    ]


def _metrics_text(metrics: tuple[MetricSpec, ...], statuses: tuple[MetricStatus, ...]) -> str:
    """Format the current value and target of the first metrics, and the number of remaining metrics."""
    shown = []
    for metric in metrics[:_METRICS_SHOWN]:
        field = _SOURCE_FIELDS.get(metric.type, "")
        source = getattr(metric, field, None)
        if source is None:
            shown.append("<unknown type>")
            continue
        name = _metric_name(source)
        current = next(
            (each for status in statuses if (each := getattr(status, field)) and _metric_name(each) == name), None
        )
        shown.append(f"{name}: {_amount(current.current if current else None)}/{_amount(source.target)}")
    more = len(metrics) - len(shown)
    return ", ".join(shown) + (f" + {more} more..." if more else "") or NONE


def _metric_name(source: Any) -> str:
    """Return the resource name or metric name of a metric source in the spec or status."""
    return str(source.metric.name if hasattr(source, "metric") else source.name)


def _amount(value: MetricTarget | MetricValueStatus | None) -> str:
    if value is None:
        return "<unknown>"
    if value.average_utilization is not None:
        return f"{value.average_utilization}%"
    return value.average_value or value.value or "<unknown>"


_METRICS_SHOWN = 2
_SOURCE_FIELDS = {
    "ContainerResource": "container_resource",
    "External": "external",
    "Object": "object",
    "Pods": "pods",
    "Resource": "resource",
}


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=HorizontalPodAutoscaler,
        short_names=("hpa",),
        categories=("all",),
        subresources=(STATUS,),
        generation=True,
        defaults=default_autoscaler,
        validate=check_autoscaler,
        columns=(
            NAME,
            Column("Reference", "Workload to scale."),
            Column("Targets", "Current and target value of each metric."),
            Column("MinPods", "Minimum number of replicas."),
            Column("MaxPods", "Maximum number of replicas.", type="integer"),
            Column("Replicas", "Current number of replicas.", type="integer"),
            AGE,
        ),
        row=_autoscaler_row,
    ),
)
