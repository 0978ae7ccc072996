"""HorizontalPodAutoscaler in autoscaling/v1, whose only metric is the pods' CPU usage.

Fields that v1 lacks are kept in annotations, with Kubernetes' names and format (that of autoscaling/v2beta1). Sources:
the API reference, autoscaling/v1; Kubernetes, "Horizontal Pod Autoscaling", section "API Object".
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Annotated, Any, ClassVar

import msgspec

from orchestr8.api.fields import ApiStruct, Int32, Int64, Time, about, always, empty
from orchestr8.api.machinery.kind import STATUS, Conversion, Kind
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.errors import BadRequest

_PREFIX = "autoscaling.alpha.kubernetes.io/"
METRICS, CURRENT_METRICS = f"{_PREFIX}metrics", f"{_PREFIX}current-metrics"
BEHAVIOR, CONDITIONS = f"{_PREFIX}behavior", f"{_PREFIX}conditions"
_ANNOTATIONS = (METRICS, CURRENT_METRICS, BEHAVIOR, CONDITIONS)
# Metric source -> path of a value in v2 -> its name in the annotation. @ stands for "target", or "current" in a status.
_RESOURCE = {"name": "name", "@.averageUtilization": "@AverageUtilization", "@.averageValue": "@AverageValue"}
_FLAT: dict[str, dict[str, str]] = {
    "containerResource": {"container": "container", **_RESOURCE},
    "external": {
        "metric.name": "metricName",
        "metric.selector": "metricSelector",
        "@.averageValue": "@AverageValue",
        "@.value": "@Value",
    },
    "object": {
        "describedObject": "target",
        "metric.name": "metricName",
        "metric.selector": "selector",
        "@.averageValue": "averageValue",
        "@.value": "@Value",
    },
    "pods": {"metric.name": "metricName", "metric.selector": "selector", "@.averageValue": "@AverageValue"},
    "resource": _RESOURCE,
}
_AMOUNTS = {"averageUtilization": "Utilization", "averageValue": "AverageValue", "value": "Value"}


class CrossVersionObjectReference(ApiStruct, frozen=True, kw_only=True):
    """A CrossVersionObjectReference identifies another object in the same namespace."""

    ATOMIC: ClassVar[bool] = True

    api_version: Annotated[str | None, about("Group and version of the object.")] = None
    kind: Annotated[str, about("Kind of the object.")] = always("")
    name: Annotated[str, about("Name of the object.")] = always("")


class HorizontalPodAutoscalerSpec(ApiStruct, frozen=True, kw_only=True):
    """HorizontalPodAutoscalerSpec specifies a workload, its target CPU usage and its replica limits."""

    max_replicas: Annotated[Int32, about("Maximum number of replicas.")] = always(0)
    min_replicas: Annotated[Int32 | None, about("Minimum number of replicas. Defaults to 1.", zero_matters=True)] = None
    scale_target_ref: Annotated[CrossVersionObjectReference, about("Workload to scale.")] = empty(
        CrossVersionObjectReference
    )
    target_cpu_utilization_percentage: Annotated[
        Int32 | None,
        about("Target average CPU usage as a percentage of the pods' requests. Defaults to 80.", zero_matters=True),
    ] = None


class HorizontalPodAutoscalerStatus(ApiStruct, frozen=True, kw_only=True):
    """HorizontalPodAutoscalerStatus describes the latest measurement and the latest decision."""

    current_cpu_utilization_percentage: Annotated[
        Int32 | None, about("Average CPU usage as a percentage of the pods' requests.", zero_matters=True)
    ] = None
    current_replicas: Annotated[Int32, about("Current number of replicas.")] = always(0)
    desired_replicas: Annotated[Int32, about("Number of replicas that the autoscaler wants.")] = always(0)
    last_scale_time: Annotated[Time | None, about("Time of the last scaling.")] = None
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None


class HorizontalPodAutoscaler(Object, frozen=True, kw_only=True):
    """A HorizontalPodAutoscaler scales a workload's replicas based on its pods' CPU usage."""

    api_version: str = always("autoscaling/v1")
    kind: str = always("HorizontalPodAutoscaler")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[HorizontalPodAutoscalerSpec, about("Desired state.")] = empty(HorizontalPodAutoscalerSpec)
    status: Annotated[HorizontalPodAutoscalerStatus, about("Observed state. Set by the system, not by users.")] = empty(
        HorizontalPodAutoscalerStatus
    )


def from_v2(value: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the JSON of an autoscaler from autoscaling/v2 to v1."""
    spec, status = dict(value.get("spec") or {}), dict(value.get("status") or {})
    metrics, current_metrics = spec.pop("metrics", None) or [], status.pop("currentMetrics", None) or []
    cpu = next((metric for metric in metrics if _cpu_percent(metric, "target") is not None), None)
    if cpu is not None:
        spec["targetCPUUtilizationPercentage"] = _cpu_percent(cpu, "target")
    percent = next(
        (cpu_percent for each in current_metrics if (cpu_percent := _cpu_percent(each, "current")) is not None), None
    )
    if percent is not None:
        status["currentCPUUtilizationPercentage"] = percent
    without_field = {
        METRICS: [_to_annotation_metric(metric, "target") for metric in metrics if metric is not cpu],
        BEHAVIOR: spec.pop("behavior", None),
        CURRENT_METRICS: [_to_annotation_metric(metric, "current") for metric in current_metrics],
        CONDITIONS: status.pop("conditions", None),
    }
    annotations = {name: msgspec.json.encode(item).decode() for name, item in without_field.items() if item}
    return _with_annotations({**value, "spec": spec, "status": status}, annotations)


def to_v2(value: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the JSON of an autoscaler, or of a partial apply configuration, from autoscaling/v1 to v2.

    Raises BadRequest for a malformed annotation.
    """
    annotations = (value.get("metadata") or {}).get("annotations") or {}
    converted = _with_annotations(value, {})
    spec, status = dict(value.get("spec") or {}), dict(value.get("status") or {})
    percent = spec.pop("targetCPUUtilizationPercentage", None)
    metrics = [_cpu_metric(percent, "target")] if percent is not None else []
    metrics += [_from_annotation_metric(metric, "target") for metric in _read_annotation(annotations, METRICS, list)]
    percent = status.pop("currentCPUUtilizationPercentage", None)
    current_metrics = [
        _from_annotation_metric(metric, "current") for metric in _read_annotation(annotations, CURRENT_METRICS, list)
    ]
    if not current_metrics and percent is not None:
        current_metrics = [_cpu_metric(percent, "current")]
    more = {"metrics": metrics, "behavior": _read_annotation(annotations, BEHAVIOR, dict, _in_camel_case)}
    spec |= {name: item for name, item in more.items() if item}
    more = {"currentMetrics": current_metrics, "conditions": _read_annotation(annotations, CONDITIONS, list)}
    status |= {name: item for name, item in more.items() if item}
    return converted | {name: item for name, item in (("spec", spec), ("status", status)) if item or name in value}


def _with_annotations(value: Mapping[str, Any], ours: Mapping[str, str]) -> dict[str, Any]:
    """Return ``value`` with its conversion annotations replaced by ``ours``."""
    metadata = dict(value.get("metadata") or {})
    others = {
        name: text for name, text in (metadata.pop("annotations", None) or {}).items() if name not in _ANNOTATIONS
    }
    if others or ours:
        metadata["annotations"] = {**others, **ours}
    return {**value, "metadata": metadata} if metadata or "metadata" in value else dict(value)


def _read_annotation(
    annotations: Mapping[str, str], name: str, shape: type, transform: Callable[[Any], Any] = lambda content: content
) -> Any:
    try:
        return transform(msgspec.json.decode(annotations.get(name) or msgspec.json.encode(shape()), type=shape))
    except (msgspec.DecodeError, UnicodeError) as error:
        raise BadRequest(f"metadata.annotations[{name}]: {error}") from error
    except RecursionError as error:
        raise BadRequest(f"metadata.annotations[{name}]: nested too deeply") from error


def _cpu_percent(metric: Mapping[str, Any], side: str) -> int | None:
    source = metric.get("resource") or {}
    percent: int | None = (source.get(side) or {}).get("averageUtilization") if source.get("name") == "cpu" else None
    return percent


def _cpu_metric(percent: int, side: str) -> dict[str, Any]:
    return _from_annotation_metric(
        {"type": "Resource", "resource": {"name": "cpu", f"{side}AverageUtilization": percent}}, side
    )


def _to_annotation_metric(metric: Mapping[str, Any], side: str) -> dict[str, Any]:
    """Convert a v2 metric to the annotation format. ``side`` is target or current."""
    kind, flat = _source(metric), dict[str, Any]()
    for path, name in _FLAT.get(kind, {}).items():
        outer, _, inner = path.replace("@", side).partition(".")
        item = (metric.get(kind) or {}).get(outer)
        item = item.get(inner) if inner and item is not None else item
        if item is not None:
            flat[name.replace("@", side)] = item
    return {"type": metric.get("type"), kind: flat}


def _from_annotation_metric(metric: Any, side: str) -> dict[str, Any]:
    """Convert a metric from an annotation to v2. Type errors are reported when the whole object is decoded."""
    if not isinstance(metric, dict) or not isinstance(metric.get(_source(metric)), dict):
        raise BadRequest(f"metadata.annotations: {msgspec.json.encode(metric).decode()[:200]} is not a valid metric")
    kind, nested = _source(metric), dict[str, Any]()
    for path, name in _FLAT.get(kind, {}).items():
        outer, _, inner = path.replace("@", side).partition(".")
        if (item := metric[kind].get(name.replace("@", side))) is None:
            continue
        if inner:
            nested.setdefault(outer, {})[inner] = item
        else:
            nested[outer] = item
    if side == "target":
        amounts = nested.get("target", {})
        # Old clients write "0" for the value that they do not use.
        chosen = next((name for name in _AMOUNTS if name in amounts), None)
        nested["target"] = {"type": _AMOUNTS[chosen], chosen: amounts[chosen]} if chosen is not None else {}
    return {"type": metric.get("type"), kind: nested}


def _source(metric: Mapping[str, Any]) -> str:
    """Return the name of the metric's source: ``ContainerResource`` becomes ``containerResource``."""
    name = str(metric.get("type") or "")
    return name[:1].lower() + name[1:]


def _in_camel_case(value: Any) -> Any:
    """Convert keys to camel case. Kubernetes writes this annotation as ``{"ScaleUp": {"Policies": ...}}``."""
    if isinstance(value, list):
        return [_in_camel_case(item) for item in value]
    if isinstance(value, dict):
        return {name[:1].lower() + name[1:]: _in_camel_case(item) for name, item in value.items()}
    return value


OTHER_FORMS: tuple[Kind, ...] = (
    Kind(
        cls=HorizontalPodAutoscaler,
        short_names=("hpa",),
        categories=("all",),
        subresources=(STATUS,),
        conversion=Conversion(from_v2, to_v2),
    ),
)
