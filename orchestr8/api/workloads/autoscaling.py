"""HorizontalPodAutoscaler in autoscaling/v2, which scales a workload with its load."""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Int64, Quantity, Time, about, always, empty
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta

GROUP, VERSION = "autoscaling", "v2"


class CrossVersionObjectReference(ApiStruct, frozen=True, kw_only=True):
    """A CrossVersionObjectReference identifies another object in the same namespace."""

    api_version: Annotated[str | None, about("Group and version of the object.")] = None
    kind: Annotated[str, about("Kind of the object.")] = always("")
    name: Annotated[str, about("Name of the object.")] = always("")


class MetricIdentifier(ApiStruct, frozen=True, kw_only=True):
    """A MetricIdentifier names a metric that a metrics adapter provides."""

    name: Annotated[str, about("Name of the metric.")] = always("")
    selector: Annotated[LabelSelector | None, about("Selects the series of the metric by label.")] = None


class MetricTarget(ApiStruct, frozen=True, kw_only=True):
    """MetricTarget is the target value of a metric. Exactly one amount is set."""

    average_utilization: Annotated[
        Int32 | None, about("Average usage as a percentage of the pods' requests.", zero_matters=True)
    ] = None
    average_value: Annotated[Quantity | None, about("Average value per pod.")] = None
    type: Annotated[str, about("Utilization, AverageValue or Value.")] = always("")
    value: Annotated[Quantity | None, about("Total value.")] = None


class MetricValueStatus(ApiStruct, frozen=True, kw_only=True):
    """MetricValueStatus holds the current value of a metric."""

    average_utilization: Annotated[
        Int32 | None, about("Average usage as a percentage of the pods' requests.", zero_matters=True)
    ] = None
    average_value: Annotated[Quantity | None, about("Average value per pod.")] = None
    value: Annotated[Quantity | None, about("Total value.")] = None


class ResourceMetricSource(ApiStruct, frozen=True, kw_only=True):
    """A ResourceMetricSource scales on the CPU or memory usage of whole pods."""

    name: Annotated[str, about("cpu or memory.")] = always("")
    target: Annotated[MetricTarget, about("Target value of the metric.")] = empty(MetricTarget)


class ContainerResourceMetricSource(ApiStruct, frozen=True, kw_only=True):
    """A ContainerResourceMetricSource scales on the CPU or memory usage of one container in each pod."""

    container: Annotated[str, about("Name of the container.")] = always("")
    name: Annotated[str, about("cpu or memory.")] = always("")
    target: Annotated[MetricTarget, about("Target value of the metric.")] = empty(MetricTarget)


class PodsMetricSource(ApiStruct, frozen=True, kw_only=True):
    """A PodsMetricSource scales on a metric that an adapter provides for each pod."""

    metric: Annotated[MetricIdentifier, about("Name and selector of the metric.")] = empty(MetricIdentifier)
    target: Annotated[MetricTarget, about("Target value of the metric.")] = empty(MetricTarget)


class ObjectMetricSource(ApiStruct, frozen=True, kw_only=True):
    """An ObjectMetricSource scales on an adapter's metric for one object, such as an Ingress's request rate."""

    described_object: Annotated[CrossVersionObjectReference, about("Object that the metric describes.")] = empty(
        CrossVersionObjectReference
    )
    metric: Annotated[MetricIdentifier, about("Name and selector of the metric.")] = empty(MetricIdentifier)
    target: Annotated[MetricTarget, about("Target value of the metric.")] = empty(MetricTarget)


class ExternalMetricSource(ApiStruct, frozen=True, kw_only=True):
    """An ExternalMetricSource scales on a metric from outside the cluster, such as the length of a queue."""

    metric: Annotated[MetricIdentifier, about("Name and selector of the metric.")] = empty(MetricIdentifier)
    target: Annotated[MetricTarget, about("Target value of the metric.")] = empty(MetricTarget)


class MetricSpec(ApiStruct, frozen=True, kw_only=True):
    """MetricSpec describes one metric to scale on. Only the field that matches its type is set."""

    container_resource: Annotated[
        ContainerResourceMetricSource | None, about("Used if the type is ContainerResource.")
    ] = None
    external: Annotated[ExternalMetricSource | None, about("Used if the type is External.")] = None
    object: Annotated[ObjectMetricSource | None, about("Used if the type is Object.")] = None
    pods: Annotated[PodsMetricSource | None, about("Used if the type is Pods.")] = None
    resource: Annotated[ResourceMetricSource | None, about("Used if the type is Resource.")] = None
    type: Annotated[str, about("Resource, ContainerResource, Pods, Object or External.")] = always("")


class ResourceMetricStatus(ApiStruct, frozen=True, kw_only=True):
    """ResourceMetricStatus reports the CPU or memory usage of whole pods."""

    current: Annotated[MetricValueStatus, about("Current value.")] = empty(MetricValueStatus)
    name: Annotated[str, about("cpu or memory.")] = always("")


class ContainerResourceMetricStatus(ApiStruct, frozen=True, kw_only=True):
    """ContainerResourceMetricStatus reports the CPU or memory usage of one container in each pod."""

    container: Annotated[str, about("Name of the container.")] = always("")
    current: Annotated[MetricValueStatus, about("Current value.")] = empty(MetricValueStatus)
    name: Annotated[str, about("cpu or memory.")] = always("")


class PodsMetricStatus(ApiStruct, frozen=True, kw_only=True):
    """PodsMetricStatus reports an adapter's metric for the pods."""

    current: Annotated[MetricValueStatus, about("Current value.")] = empty(MetricValueStatus)
    metric: Annotated[MetricIdentifier, about("Name and selector of the metric.")] = empty(MetricIdentifier)


class ObjectMetricStatus(ApiStruct, frozen=True, kw_only=True):
    """ObjectMetricStatus reports an adapter's metric for one object."""

    current: Annotated[MetricValueStatus, about("Current value.")] = empty(MetricValueStatus)
    described_object: Annotated[CrossVersionObjectReference, about("Object that the metric describes.")] = empty(
        CrossVersionObjectReference
    )
    metric: Annotated[MetricIdentifier, about("Name and selector of the metric.")] = empty(MetricIdentifier)


class ExternalMetricStatus(ApiStruct, frozen=True, kw_only=True):
    """ExternalMetricStatus reports an adapter's metric from outside the cluster."""

    current: Annotated[MetricValueStatus, about("Current value.")] = empty(MetricValueStatus)
    metric: Annotated[MetricIdentifier, about("Name and selector of the metric.")] = empty(MetricIdentifier)


class MetricStatus(ApiStruct, frozen=True, kw_only=True):
    """MetricStatus reports the current value of one metric. Only the field that matches its type is set."""

    container_resource: Annotated[
        ContainerResourceMetricStatus | None, about("Used if the type is ContainerResource.")
    ] = None
    external: Annotated[ExternalMetricStatus | None, about("Used if the type is External.")] = None
    object: Annotated[ObjectMetricStatus | None, about("Used if the type is Object.")] = None
    pods: Annotated[PodsMetricStatus | None, about("Used if the type is Pods.")] = None
    resource: Annotated[ResourceMetricStatus | None, about("Used if the type is Resource.")] = None
    type: Annotated[str, about("Resource, ContainerResource, Pods, Object or External.")] = always("")


class HPAScalingPolicy(ApiStruct, frozen=True, kw_only=True):
    """An HPAScalingPolicy limits how much the number of replicas may change within a period."""

    period_seconds: Annotated[Int32, about("Length of the period in seconds, from 1 to 1800.")] = always(0)
    type: Annotated[str, about("Pods or Percent.")] = always("")
    value: Annotated[Int32, about("Maximum change per period, in pods or as a percentage of the replicas.")] = always(0)


class HPAScalingRules(ApiStruct, frozen=True, kw_only=True):
    """HPAScalingRules describes how fast the number of replicas may change in one direction."""

    policies: Annotated[tuple[HPAScalingPolicy, ...], about("Limits on the rate of change.")] = ()
    select_policy: Annotated[
        str | None, about("Which policy applies: Max (the most permissive), Min, or Disabled to prevent scaling.")
    ] = None
    stabilization_window_seconds: Annotated[
        Int32 | None,
        about(
            "Seconds of past recommendations to consider, so that shorter peaks or dips are ignored.", zero_matters=True
        ),
    ] = None
    tolerance: Annotated[
        Quantity | None, about("Relative deviation from the target that does not cause scaling. Defaults to 0.1.")
    ] = None


class HorizontalPodAutoscalerBehavior(ApiStruct, frozen=True, kw_only=True):
    """HorizontalPodAutoscalerBehavior describes how fast the workload may scale up and down."""

    scale_down: Annotated[HPAScalingRules | None, about("Rules for scaling down.")] = None
    scale_up: Annotated[HPAScalingRules | None, about("Rules for scaling up.")] = None


class HorizontalPodAutoscalerSpec(ApiStruct, frozen=True, kw_only=True):
    """HorizontalPodAutoscalerSpec specifies a workload, the metrics to scale it on, and its replica limits."""

    behavior: Annotated[HorizontalPodAutoscalerBehavior | None, about("Limits on the speed of scaling.")] = None
    max_replicas: Annotated[Int32, about("Maximum number of replicas.")] = always(0)
    metrics: Annotated[
        tuple[MetricSpec, ...], about("Metrics to scale on. The metric that needs the most replicas wins.")
    ] = ()
    min_replicas: Annotated[Int32 | None, about("Minimum number of replicas. Defaults to 1.", zero_matters=True)] = None
    scale_target_ref: Annotated[CrossVersionObjectReference, about("Workload to scale.")] = empty(
        CrossVersionObjectReference
    )


class HorizontalPodAutoscalerCondition(ApiStruct, frozen=True, kw_only=True):
    """HorizontalPodAutoscalerCondition is one aspect of the state: AbleToScale, ScalingActive or ScalingLimited."""

    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    type: Annotated[str, about("Type of the condition.")] = always("")


class HorizontalPodAutoscalerStatus(ApiStruct, frozen=True, kw_only=True):
    """HorizontalPodAutoscalerStatus describes the latest measurements and the latest decision."""

    conditions: Annotated[
        tuple[HorizontalPodAutoscalerCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()
    current_metrics: Annotated[tuple[MetricStatus, ...], about("Latest values of the metrics.")] = ()
    current_replicas: Annotated[Int32 | None, about("Current number of replicas.")] = None
    desired_replicas: Annotated[Int32, about("Number of replicas that the autoscaler wants.")] = always(0)
    last_scale_time: Annotated[Time | None, about("Time of the last scaling.")] = None
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None


class HorizontalPodAutoscaler(Object, frozen=True, kw_only=True):
    """A HorizontalPodAutoscaler scales a workload's replicas based on metrics, such as its pods' resource usage."""

    api_version: str = always(f"{GROUP}/{VERSION}")
    kind: str = always("HorizontalPodAutoscaler")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[HorizontalPodAutoscalerSpec, about("Desired state.")] = empty(HorizontalPodAutoscalerSpec)
    status: Annotated[HorizontalPodAutoscalerStatus, about("Observed state. Set by the system, not by users.")] = empty(
        HorizontalPodAutoscalerStatus
    )
