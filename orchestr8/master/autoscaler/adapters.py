"""Build adapter queries for custom and external metrics, and compute replica counts from the responses. Pure.

An adapter, such as prometheus-adapter or KEDA, is an aggregated API server for custom.metrics.k8s.io or
external.metrics.k8s.io. Source: Kubernetes, "Horizontal Pod Autoscaling" and the references of those two APIs.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from fractions import Fraction
from typing import Any
from urllib.parse import quote, urlencode

import msgspec

from orchestr8.api import kinds
from orchestr8.api.cluster.api_services import APIService
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.machinery import quantity, selectors
from orchestr8.api.pods.pod import Pod
from orchestr8.api.validation import syntax
from orchestr8.api.workloads.autoscaling import (
    CrossVersionObjectReference,
    ExternalMetricStatus,
    MetricSpec,
    MetricStatus,
    MetricTarget,
    MetricValueStatus,
    ObjectMetricStatus,
    PodsMetricSource,
    PodsMetricStatus,
)
from orchestr8.master.autoscaler.metrics import MetricProposal, Tolerance, replicas_for_pods
from orchestr8.store.view import View

_VERSIONS = {"custom": ("v1beta2", "v1beta1"), "external": ("v1beta1",)}  # in order of preference


class AdapterQuery(msgspec.Struct, frozen=True):
    """One adapter request: the name of the APIService, and the path with its query string."""

    api_service: str
    path: str


AdapterAnswers = Mapping[AdapterQuery, bytes | str]  # the response body, or an error message


class _Described(msgspec.Struct):
    name: str = ""


class _Value(msgspec.Struct, rename="camel"):
    value: str | int | float
    described_object: _Described = msgspec.field(default_factory=_Described)


class _Values(msgspec.Struct):
    items: list[_Value] | None = None


def query(view: View, metric: MetricSpec, workload: Any) -> AdapterQuery | str:
    """Return the query for a metric of the workload, or an error message."""
    source = metric.pods or metric.object or metric.external
    if source is None:
        return f"no adapter serves metrics of type {metric.type}"
    api = "external" if metric.external is not None else "custom"
    group = f"{api}.metrics.k8s.io"
    version = next((each for each in _VERSIONS[api] if view.get(APIService, "", f"{each}.{group}")), None)
    if version is None:
        return f"no {api} metrics API ({group}) registered"
    selector = selectors.format_object(source.metric.selector)
    parameters = {"metricLabelSelector" if api == "custom" else "labelSelector": selector}
    subject: tuple[str, ...] = ()
    if metric.pods is not None:
        subject, parameters["labelSelector"] = ("pods", "*"), str(selectors.from_workload(workload.spec.selector))
    elif metric.object is not None:
        described = metric.object.described_object
        if (resource := _resource(view, described)) is None:
            return f'no matches for kind "{described.kind}" in version "{described.api_version or ""}"'
        # An autoscaler can only use metrics of its own namespace.
        subject = ("metrics",) if resource == "namespaces" else (resource, described.name)
    parts = ("apis", group, version, "namespaces", workload.metadata.namespace, *subject, source.metric.name)
    if invalid := next((part for part in parts if syntax.path_segment(part)), None):
        return f'invalid name "{invalid}": {syntax.path_segment(invalid)}'
    path = "".join(f"/{quote(part, safe='*:')}" for part in parts)
    text = urlencode(sorted((name, value) for name, value in parameters.items() if value))
    return AdapterQuery(f"{version}.{group}", f"{path}?{text}" if text else path)


def _resource(view: View, described: CrossVersionObjectReference) -> str | None:
    """Return the object's resource as ``services`` or ``ingresses.networking.k8s.io``, or None for an unknown kind."""
    group = (described.api_version or "").rpartition("/")[0]
    for kind in kinds.SERVED:
        if (kind.group, kind.kind) == (group, described.kind):
            return f"{kind.plural}.{group}" if group else kind.plural
    for definition in view.list(CustomResourceDefinition):
        if (definition.spec.group, definition.spec.names.kind) == (group, described.kind):
            return definition.metadata.name
    return None


def propose_replicas(
    view: View, metric: MetricSpec, workload: Any, pods: Sequence[Pod], answers: AdapterAnswers, tolerance: Tolerance
) -> MetricProposal:
    """Compute the proposal for a Pods, Object or External metric. ``pods`` are the workload's pods."""
    source, request = metric.pods or metric.object or metric.external, query(view, metric, workload)
    if source is None or isinstance(request, str):
        return MetricProposal(problem=str(request))
    name = source.metric.name
    values = _parse_values(
        answers.get(request, "the metric has not been queried yet"), "external" if metric.external else "custom"
    )
    if isinstance(values, str):
        return MetricProposal(problem=f"unable to get {'external ' if metric.external else ''}metric {name}: {values}")
    if metric.pods is not None:
        return _propose_for_pods(metric.pods, dict(values), pods, workload.spec.replicas, tolerance)
    total = sum((value for _, value in values), Fraction(0)) if metric.external else values[0][1]
    replicas, current = _replicas_for_total(total, source.target, workload, pods, tolerance)
    if metric.object is not None:
        described = metric.object.described_object
        object_status = ObjectMetricStatus(current=current, described_object=described, metric=source.metric)
        status = MetricStatus(type=metric.type, object=object_status)
        return MetricProposal(replicas, status, f"{described.kind} metric {name}")
    status = MetricStatus(type=metric.type, external=ExternalMetricStatus(current=current, metric=source.metric))
    selector = selectors.format_object(source.metric.selector) or "nil"
    return MetricProposal(replicas, status, f"external metric {name}({selector})")


def _parse_values(response: bytes | str, api: str) -> list[tuple[str, Fraction]] | str:
    """Return at least one (object name, value) pair, or an error message."""
    if isinstance(response, str):
        return f"unable to fetch metrics from {api} metrics API: {response}"
    try:
        items = msgspec.json.decode(response, type=_Values).items or []
        values = [(each.described_object.name, quantity.parse(str(each.value))) for each in items]
    except (msgspec.MsgspecError, ValueError) as error:
        return f"cannot parse the response of the {api} metrics API: {error}"
    return values or f"no metrics returned from {api} metrics API"


def _propose_for_pods(
    source: PodsMetricSource, values: Mapping[str, Fraction], pods: Sequence[Pod], current: int, tolerance: Tolerance
) -> MetricProposal:
    live = [pod for pod in pods if pod.metadata.deletion_timestamp is None and pod.status.phase != "Failed"]
    unready = [pod.metadata.name for pod in live if pod.status.phase in (None, "Pending")]
    started = [pod.metadata.name for pod in live if pod.status.phase not in (None, "Pending")]
    known = {name: values[name] for name in started if name in values}
    if not known:
        return MetricProposal(problem="did not receive metrics for targeted pods (pods might be unready)")
    goals = dict.fromkeys((*unready, *started), quantity.parse(source.target.average_value or "0"))
    missing = [name for name in started if name not in known]
    replicas = replicas_for_pods(known, unready, missing, goals, goals, current, tolerance)
    average = _format_millis(math.floor(sum(known.values(), Fraction(0)) * 1000 / len(known)))
    status = PodsMetricStatus(current=MetricValueStatus(average_value=average), metric=source.metric)
    return MetricProposal(replicas, MetricStatus(type="Pods", pods=status), f"pods metric {source.metric.name}")


def _replicas_for_total(
    total: Fraction, target: MetricTarget, workload: Any, pods: Sequence[Pod], tolerance: Tolerance
) -> tuple[int, MetricValueStatus]:
    """Return the replica count for a workload-wide metric value, and that value for the status."""
    goal = quantity.parse(target.average_value or target.value or "1")  # validation ensures that one is positive
    if target.average_value is None:
        ready = sum(pod.status.phase == "Running" and pod.is_ready for pod in pods)
        replicas = workload.spec.replicas if tolerance.covers(total / goal) else math.ceil(total / goal * ready)
        return replicas, MetricValueStatus(value=_format_millis(math.ceil(total * 1000)))
    existing = workload.status.replicas or 0
    replicas = existing if existing and tolerance.covers(total / goal / existing) else math.ceil(total / goal)
    return replicas, MetricValueStatus(average_value=_format_millis(math.ceil(total * 1000 / max(existing, 1))))


def _format_millis(thousandths: int) -> str:
    return quantity.format_nanos("", thousandths * 10**6)
