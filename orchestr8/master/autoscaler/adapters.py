"""Compute what to ask an adapter for a custom or external metric, and how many replicas its answer calls for. Pure.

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

from orchestr8.api import kinds, quantity, selectors, syntax
from orchestr8.api.api_services import APIService
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.pods.pod import Pod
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

_VERSIONS = {"custom": ("v1beta2", "v1beta1"), "external": ("v1beta1",)}  # the preferred one first


class AdapterQuery(msgspec.Struct, frozen=True):
    """Holds one question: the name of the APIService, and the path with its query."""

    api_service: str
    path: str


AdapterAnswers = Mapping[AdapterQuery, bytes | str]  # the body, or in words why there is none


class _Described(msgspec.Struct):
    name: str = ""


class _Value(msgspec.Struct, rename="camel"):
    value: str | int | float
    described_object: _Described = msgspec.field(default_factory=_Described)


class _Values(msgspec.Struct):
    items: list[_Value] | None = None


def query(view: View, metric: MetricSpec, workload: Any) -> AdapterQuery | str:
    """Return what to ask for a metric of the workload, or why nothing can be asked."""
    source = metric.pods or metric.object or metric.external
    if source is None:
        return f"no adapter serves metrics of type {metric.type}"
    api = "external" if metric.external is not None else "custom"
    group = f"{api}.metrics.k8s.io"
    version = next((each for each in _VERSIONS[api] if view.get(APIService, "", f"{each}.{group}")), None)
    if version is None:
        return f"no {api} metrics API ({group}) registered"
    chosen = selectors.format_object(source.metric.selector)
    parameters = {"metricLabelSelector" if api == "custom" else "labelSelector": chosen}
    about: tuple[str, ...] = ()
    if metric.pods is not None:
        about, parameters["labelSelector"] = ("pods", "*"), str(selectors.of_workload(workload.spec.selector))
    elif metric.object is not None:
        described = metric.object.described_object
        if (resource := _resource(view, described)) is None:
            return f'no matches for kind "{described.kind}" in version "{described.api_version or ""}"'
        # An autoscaler can only follow the namespace that it is in.
        about = ("metrics",) if resource == "namespaces" else (resource, described.name)
    parts = ("apis", group, version, "namespaces", workload.metadata.namespace, *about, source.metric.name)
    if wrong := next((part for part in parts if syntax.path_segment(part)), None):
        return f'invalid name "{wrong}": {syntax.path_segment(wrong)}'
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
    """Compute the proposal of a metric of type Pods, Object or External. ``pods``: those of the workload."""
    source, asked = metric.pods or metric.object or metric.external, query(view, metric, workload)
    if source is None or isinstance(asked, str):
        return MetricProposal(problem=str(asked))
    name = source.metric.name
    values = _values(answers.get(asked, "it has not been asked yet"), "external" if metric.external else "custom")
    if isinstance(values, str):
        return MetricProposal(problem=f"unable to get {'external ' if metric.external else ''}metric {name}: {values}")
    if metric.pods is not None:
        return _of_pods(metric.pods, dict(values), pods, workload.spec.replicas, tolerance)
    total = sum((value for _, value in values), Fraction(0)) if metric.external else values[0][1]
    replicas, current = _of_total(total, source.target, workload, pods, tolerance)
    if metric.object is not None:
        described = metric.object.described_object
        of_object = ObjectMetricStatus(current=current, described_object=described, metric=source.metric)
        status = MetricStatus(type=metric.type, object=of_object)
        return MetricProposal(replicas, status, f"{described.kind} metric {name}")
    status = MetricStatus(type=metric.type, external=ExternalMetricStatus(current=current, metric=source.metric))
    chosen = selectors.format_object(source.metric.selector) or "nil"
    return MetricProposal(replicas, status, f"external metric {name}({chosen})")


def _values(answer: bytes | str, api: str) -> list[tuple[str, Fraction]] | str:
    """Return each value with the name of the object that it describes, at least one; or why there is none."""
    if isinstance(answer, str):
        return f"unable to fetch metrics from {api} metrics API: {answer}"
    try:
        items = msgspec.json.decode(answer, type=_Values).items or []
        values = [(each.described_object.name, quantity.parse(str(each.value))) for each in items]
    except (msgspec.MsgspecError, ValueError) as error:
        return f"the answer of the {api} metrics API cannot be read: {error}"
    return values or f"no metrics returned from {api} metrics API"


def _of_pods(
    source: PodsMetricSource, values: Mapping[str, Fraction], pods: Sequence[Pod], current: int, tolerance: Tolerance
) -> MetricProposal:
    live = [pod for pod in pods if pod.metadata.deletion_timestamp is None and pod.status.phase != "Failed"]
    unready = [pod.metadata.name for pod in live if pod.status.phase in (None, "Pending")]
    started = [pod.metadata.name for pod in live if pod.status.phase not in (None, "Pending")]
    known = {name: values[name] for name in started if name in values}
    if not known:
        return MetricProposal(problem="did not receive metrics for targeted pods (pods might be unready)")
    goals = dict.fromkeys((*unready, *started), quantity.parse(source.target.average_value or "0"))
    silent = [name for name in started if name not in known]
    replicas = replicas_for_pods(known, unready, silent, goals, goals, current, tolerance)
    average = _text(math.floor(sum(known.values(), Fraction(0)) * 1000 / len(known)))
    status = PodsMetricStatus(current=MetricValueStatus(average_value=average), metric=source.metric)
    return MetricProposal(replicas, MetricStatus(type="Pods", pods=status), f"pods metric {source.metric.name}")


def _of_total(
    total: Fraction, target: MetricTarget, workload: Any, pods: Sequence[Pod], tolerance: Tolerance
) -> tuple[int, MetricValueStatus]:
    """Return the replicas for one value of the whole workload, and that value as the status shows it."""
    goal = quantity.parse(target.average_value or target.value or "1")  # validation has seen that one is above 0
    if target.average_value is None:
        ready = sum(pod.status.phase == "Running" and pod.is_ready for pod in pods)
        replicas = workload.spec.replicas if tolerance.covers(total / goal) else math.ceil(total / goal * ready)
        return replicas, MetricValueStatus(value=_text(math.ceil(total * 1000)))
    there = workload.status.replicas or 0
    replicas = there if there and tolerance.covers(total / goal / there) else math.ceil(total / goal)
    return replicas, MetricValueStatus(average_value=_text(math.ceil(total * 1000 / max(there, 1))))


def _text(thousandths: int) -> str:
    return quantity.format_nanos("", thousandths * 10**6)
